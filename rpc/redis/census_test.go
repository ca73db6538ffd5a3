package redis

import (
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
)

func TestCensusEstimatesFromAPartOfTheRing(t *testing.T) {
	var s census
	s.add(&coord.KeysPage{
		Keys:     []string{"a", "b", keyname.Stored(5, "a")},
		Expiring: []bool{true, false, false},
		Next:     &coord.Cursor{Position: coord.Position{Token: 1 << 60}},
	})
	keys := s.estimate(s.databases[0].keys)
	expiring := s.estimate(s.databases[0].expiring)
	others := s.estimate(s.databases[5].keys)
	if keys != 32 || expiring != 16 || others != 16 {
		t.Errorf("from a sixteenth of the ring: %d keys, %d of them expiring, and %d in database 5",
			keys, expiring, others)
	}
}

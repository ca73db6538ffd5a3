package pebble

import (
	"errors"
	"math"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

// A node that has learnt of lost commits rejects even callers that know no generation, also
// after a restart, until its disk is accepted.
func TestForfeitedGenerationIsRemembered(t *testing.T) {
	n := openTestNode(t, NodeOptions{Sync: true})
	generation, err := n.Advance(t.Context(), 0, 0)
	if err != nil {
		t.Fatal(err)
	}
	read := func() error { return do(n, &coord.Call{Kind: coord.CallRead, Keyspace: "t", Key: "k"}).Err }
	expectRejected := func(what string, err error) {
		t.Helper()
		if older, ok := errors.AsType[*coord.OlderDiskError](err); !ok || older.Known != generation {
			t.Errorf("%s: got error %v, want an older disk than generation %d", what, err, generation)
		}
	}

	n.Witness("", math.MaxInt64)
	_, err = n.Advance(t.Context(), 0, 0) // it runs after the commit of Witness
	expectRejected("raise the generation", err)
	expectRejected("read", read())
	n = reopen(t, n)
	expectRejected("read after a restart", read())

	if _, err := n.Advance(t.Context(), 0, generation+1); err != nil {
		t.Fatal(err)
	}
	if err := read(); err != nil {
		t.Errorf("read after the disk was accepted: %v", err)
	}
}

package coord_test

import (
	"testing"

	"github.com/pairdb/coordinator/coord"
)

func TestAllProofsOfAFolderWeighTheSame(t *testing.T) {
	s := coord.Selection{Delimiter: "/", MaxValue: 100}
	for _, key := range []string{"photo/2025/a", "photo/2025/a-long-name"} {
		proof := coord.Match{Name: key, KeyMetadata: coord.KeyMetadata{Size: len(key)}}
		if got, want := s.BytesOf(&proof, "photo/"), len("photo/2025/"); got != want {
			t.Errorf("%s counts %d bytes, want %d", key, got, want)
		}
	}
}

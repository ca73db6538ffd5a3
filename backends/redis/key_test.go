package redis

import (
	"bytes"
	"testing"

	"github.com/pairdb/coordinator/coord/headcodec"
)

// The complete script compares versionPrefix with the beginning of the stored head.
func TestVersionPrefix(t *testing.T) {
	h := head(3)
	h.Tombstone = true
	full := headcodec.AppendHead(nil, &h)
	prefix := versionPrefix(&h)
	if !bytes.HasPrefix(full[2:], prefix[2:]) || full[0] != prefix[0] {
		t.Errorf("head % x does not begin with % x", full, prefix)
	}
	other := h
	other.Writer.Incarnation++
	if bytes.HasPrefix(full[2:], versionPrefix(&other)[2:]) {
		t.Error("the prefix of another incarnation matches")
	}
}

func TestSlotIsRediss(t *testing.T) {
	for key, want := range map[string]int{"123456789": 12739, "foo": 12182, "": 0} {
		if got := slot([]byte(key)); got != want {
			t.Errorf("slot of %q = %d, want %d", key, got, want)
		}
	}
}

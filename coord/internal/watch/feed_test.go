package watch

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// A read settles only what was reported before it began, even while the next read of the key waits.
func TestReadSettlesNothingLater(t *testing.T) {
	first, second := coord.Ballot{Timestamp: 1}, coord.Ballot{Timestamp: 2}
	began := time.Now()
	l := &keyRead{key: "a", began: began, least: first, sought: first, Transfer: protocol.Transfer{Complete: true}}
	l.Version.Timestamp = first.Timestamp
	f := &feed{reads: map[string]*keyRead{"a": l}, reading: maxReading}
	if _, _, ok := f.newest("a", first, true, began); !ok {
		t.Error("the result of the read is not used")
	}
	for range 2 {
		if found, settled, ok := f.newest("a", second, true, began); ok {
			t.Errorf("a later version counts as settled: found %v, settled %v", &found.Head, settled)
		}
	}
}

// A change that is reported while its key is being read is still pending after the read.
func TestChangeDuringRead(t *testing.T) {
	first, second := coord.Ballot{Timestamp: 1}, coord.Ballot{Timestamp: 2}
	var f follower
	f.markPending("a", first)
	f.markPending("a", second)
	if !f.found("a", &coord.Head{Timestamp: first.Timestamp}, first) {
		t.Error("what was found is not sent")
	}
	if _, pending := f.pending["a"]; !pending {
		t.Error("the later change is forgotten")
	}
	if !f.found("a", &coord.Head{Timestamp: second.Timestamp}, coord.Ballot{}) || len(f.pending) != 0 {
		t.Errorf("after the later change was found, %v are pending", f.pending)
	}
}

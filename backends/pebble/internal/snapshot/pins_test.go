package snapshot

import (
	"strconv"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

func TestPinsOutlastAnOverflow(t *testing.T) {
	placeholder := coord.Head{Timestamp: 2, Tombstone: true, History: new(coord.Head).Repeated()}
	locked := placeholder
	locked.Lock = new(coord.Lock)
	key := func(i int) *coord.Position { return &coord.Position{Key: strconv.Itoa(i)} }
	const lockedAt, snapshotAt, unlockedAt, later = time.Second, 2 * time.Second, 3 * time.Second, time.Minute

	pins := NewPins(0)
	pins.NoteSnapshot(snapshotAt)
	for i := range 2 * maxPins {
		pins.NoteChange(key(i), &locked, &placeholder, lockedAt, unlockedAt)
	}
	if len(pins.keys) > maxPins {
		t.Errorf("%d keys are in memory, want at most %d", len(pins.keys), maxPins)
	}
	for i := range 2 * maxPins {
		if pins.MayDropEarly(key(i), &placeholder, unlockedAt) {
			t.Fatalf("key %d has lost its pin", i)
		}
	}

	pins.NoteChange(key(-1), &locked, &placeholder, later, later)
	if !pins.MayDropEarly(key(-1), &placeholder, later) {
		t.Error("a key is pinned that was locked after the snapshot and the overflow")
	}
}

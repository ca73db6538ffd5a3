package watch

import (
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// beginReads lets a watch begin the reads of as many keys as its allowance admits in one update.
func beginReads(f *feed, w *watch, prefix string, pending pendingKey) (begun []*keyRead) {
	w.allowance.renew(maxReadAhead, false)
	for i := range maxReading {
		if l := f.beginRead(w, fmt.Sprint(prefix, i), pending); l != nil {
			begun = append(begun, l)
		}
	}
	return begun
}

func endReads(reads []*keyRead, value []byte) {
	for _, l := range reads {
		l.Version.Value = value
		l.moved.Store(int64(len(value)))
		l.Found(coord.ReadResult{}, nil)
	}
}

func newActiveFeed() *feed {
	f := newFeed(New(nil, nil, nil, 0), "shop", "shop")
	f.active++
	return f
}

func TestSmallListedValuesAreReadAtOnce(t *testing.T) {
	reads := beginReads(newActiveFeed(), &watch{}, "k", pendingKey{listedBytes: 1000})
	if len(reads) != maxReading {
		t.Errorf("%d reads have begun, want %d", len(reads), maxReading)
	}
}

func TestReadsOfChangesFollowTheSizeOfEarlierValues(t *testing.T) {
	for size, want := range map[int]string{1000: "[8 72 256]", 1_000_000: "[8 4 4]"} {
		f := newActiveFeed()
		var counts []int
		for round := range 3 {
			reads := beginReads(f, &watch{}, fmt.Sprint(round, "/"), pendingKey{})
			endReads(reads, make([]byte, size))
			counts = append(counts, len(reads))
		}
		if fmt.Sprint(counts) != want {
			t.Errorf("values of %d bytes are read %v at a time, want %s", size, counts, want)
		}
	}
}

func TestWatchKeepsLimitedBytesOfUnexpectedValues(t *testing.T) {
	f := newActiveFeed()
	w := &watch{}
	endReads(beginReads(f, w, "k", pendingKey{listedBytes: 10}), make([]byte, 1<<20))
	if kept := len(f.reads) << 20; kept < maxKept || kept > maxKept+maxReadBytes {
		t.Errorf("the feed keeps %d bytes", kept)
	}

	f.setResting(w, true)
	if len(f.reads) > 0 || !w.ahead.empty() {
		t.Errorf("the feed keeps %d values for a watch that has ended", len(f.reads))
	}
}

func TestUnusedResultsFreeTheirRoom(t *testing.T) {
	f := newActiveFeed()
	w := &watch{}
	reads := beginReads(f, w, "k", pendingKey{})
	endReads(reads[:1], nil)
	f.offerResults(w)
	endReads(reads[1:2], nil) // The update may have passed this key before its read ended.
	f.releaseUnused(w)
	if len(w.ahead.reads) != len(reads)-1 || reads[0].reservation.owner != nil {
		t.Errorf("the watch keeps %d of %d reads, want all but the first", len(w.ahead.reads), len(reads))
	}
}

func TestEachFailedKeyIsRetriedBeforeAnyIsRetriedTwice(t *testing.T) {
	var a allowance
	lastBegan := make([]time.Time, 3)
	var order []int
	for range len(lastBegan) {
		a.renew(1, false)
		var ahead readAhead // The last update's retry has failed.
		for key := range lastBegan {
			if a.admitRetry(&ahead, 1, lastBegan[key]) {
				ahead.retried++
				lastBegan[key] = time.Now()
				order = append(order, key)
			}
		}
	}
	if fmt.Sprint(order) != "[0 1 2]" {
		t.Errorf("the keys are retried in the order %v", order)
	}
}

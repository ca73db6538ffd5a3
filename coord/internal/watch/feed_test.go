package watch

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// A read that has not found a reported version covers only reports from before it began.
func TestReadCoversNothingLater(t *testing.T) {
	first := coord.Ballot{Timestamp: 1}
	second := coord.Ballot{Timestamp: 2}
	third := coord.Ballot{Timestamp: 3}
	began := time.Now()
	before := began.Add(-time.Second)
	after := began.Add(time.Second)
	type report struct {
		version coord.Ballot
		at      time.Time
	}
	for name, tc := range map[string]struct {
		reports           []report
		complete, covered bool
	}{
		"found":                       {[]report{{first, after}}, false, true},
		"on no replica":               {[]report{{third, before}}, true, true},
		"perhaps on a silent replica": {[]report{{third, before}}, false, false},
		"a higher version later":      {[]report{{second, before}, {third, after}}, true, false},
		"the same version later":      {[]report{{third, before}, {third, after}}, true, false},
		"a lower version later":       {[]report{{third, before}, {second, after}}, true, false},
	} {
		var f follower
		for _, r := range tc.reports {
			f.markChanged(1, &coord.KeyChange{Key: "a", Version: r.version}, r.at)
		}
		l := &finishedRead{began: began, Transfer: protocol.Transfer{Complete: tc.complete}}
		l.Version.Timestamp = first.Timestamp
		if got := l.covers(f.next.keys["a"]); got != tc.covered {
			t.Errorf("%s: covered is %t", name, got)
		}
	}
}

func TestFreeReadWakesAWaitingWatch(t *testing.T) {
	f := newFeed(New(nil, nil, nil, 0), "shop", "shop")
	f.reading = maxReading
	var watches [3]*watch
	for i := range watches {
		watches[i] = &watch{wake: make(chan struct{}, 1)}
		f.newest(watches[i], "a", pendingKey{})
		f.newest(watches[i], "b", pendingKey{})
	}
	if len(f.reads) > 0 {
		t.Errorf("the feed keeps %d reads that have not begun, and that no watch may ever begin", len(f.reads))
	}
	woken := func() [3]int { return [3]int{len(watches[0].wake), len(watches[1].wake), len(watches[2].wake)} }
	f.readOf("c").Found(coord.ReadResult{}, nil)
	if woken() != [3]int{1, 0, 0} || len(f.queue) != 2 {
		t.Errorf("one free read has woken %v, and %d watches wait", woken(), len(f.queue))
	}
	f.reading = 1
	f.readOf("d").Found(coord.ReadResult{}, nil)
	if woken() != [3]int{1, 1, 1} {
		t.Errorf("the end of the last read has woken %v", woken())
	}
}

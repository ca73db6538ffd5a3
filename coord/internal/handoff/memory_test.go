package handoff

import (
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

func hint(key string, timestamp int64, value []byte) coord.Hint {
	version := coord.Version{Head: coord.Head{Timestamp: timestamp, Writer: coord.Writer{ID: "c1"}}, Value: value}
	return coord.Hint{
		Node: "n1", Key: key, Token: ring.Partitioner{Tenant: "t"}.Token(key),
		Version: version, Since: time.Unix(timestamp, 0),
	}
}

func TestOnlyDroppedHintsNeedARepair(t *testing.T) {
	for fit, value := range map[int][]byte{maxHints: nil, 7: make([]byte, maxHintBytes/8)} {
		m := memory{queues: map[string]*queue{}}
		for i := range fit + 1 {
			m.add(hint(fmt.Sprint(i), 1, value))
		}
		m.settle("n1", m.next("n1", 2*maxHints, 2*maxHintBytes))
		if want := (Stats{Replayed: uint64(fit), Dropped: 1}); m.stats != want {
			t.Errorf("got %+v, want %+v", m.stats, want)
		}
		got := m.unstored()["n1"]
		want := coord.RangeOf(ring.Partitioner{Tenant: "t"}.Token(fmt.Sprint(fit)))
		if len(got) != 1 || got[0] != want {
			t.Errorf("got the dirty ranges %v, want only %d", got, want)
		}
	}
}

func TestNewestHintOutlastsAReplay(t *testing.T) {
	m := memory{queues: map[string]*queue{}}
	m.add(hint("k", 2, nil))
	sent := m.next("n1", 1, 1)
	m.add(hint("k", 3, nil))
	m.add(hint("k", 1, nil))
	m.settle("n1", sent)
	if left := m.next("n1", 9, maxHintBytes); len(left) != 1 || left[0].Version.Timestamp != 3 {
		t.Errorf("got %+v, want the hint with timestamp 3", left)
	}
}

func TestExpiredHintIsMarkedAgain(t *testing.T) {
	m := memory{queues: map[string]*queue{}}
	young := hint("young", 3, nil)
	m.add(young)
	m.add(hint("old", 1, nil))
	m.forget(m.unstored())
	m.drop(time.Unix(2, 0).After)
	want := coord.HintBacklog{Node: "n1", Hints: 1, Bytes: young.Size(), Oldest: young.Since, DirtyRanges: 1}
	if got := m.backlogs()["n1"]; got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

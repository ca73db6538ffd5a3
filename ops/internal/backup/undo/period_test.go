package undo

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// written returns the head after writes of one coordinator at some times. A negative time is a conditional change.
func written(times ...int64) *coord.Head {
	h := new(coord.Head)
	for i, at := range times {
		next := &coord.Head{Timestamp: max(at, -at), Writer: coord.Writer{ID: "c"}}
		next.Clock = h.Clock.With("c", int64(i+1), next.Timestamp)
		if at < 0 {
			next.History = h.Changed(next.Ballot(), 0)
		}
		h = next
	}
	return h
}

func TestUndoKnowsWhetherAKeyWasWrittenOutsideThePeriod(t *testing.T) {
	r := Report{From: time.Unix(0, 10), Start: time.Unix(0, 20), End: time.Unix(0, 30), To: time.Unix(0, 40)}
	for name, c := range map[string]struct {
		from, to *coord.Head
		outside  bool
	}{
		"created within":                {written(), written(25), false},
		"put within":                    {written(5), written(5, 25), false},
		"changed within":                {written(5, -6), written(5, -6, -21, -22), false},
		"put and changed within":        {written(5), written(5, 21, -22), false},
		"created before":                {written(), written(15), true},
		"put after":                     {written(5), written(5, 25, 35), true},
		"put before, and within":        {written(5), written(5, 15, 25), true},
		"changed before, and put":       {written(5), written(5, -15, 25), true},
		"put before, and changed":       {written(5), written(5, 15, -25), true},
		"changed before, and within":    {written(-5), written(-5, -15, -25), true},
		"changed before, and often":     {written(5), written(5, -15, -21, -22, -23, -24, -25, -26, -27, -28), true},
		"deleted at an unknown time":    {written(5), written(), true},
		"deleted, collected, and again": {written(5), written(25), true},
	} {
		if got := r.mayBeOutside(c.from, c.to); got != c.outside {
			t.Errorf("%s: got %t, want %t", name, got, c.outside)
		}
		exact := Report{From: r.From, Start: r.From, End: r.To, To: r.To}
		if exact.mayBeOutside(c.from, c.to) {
			t.Errorf("%s: outside a period that ends at the backups", name)
		}
	}
}

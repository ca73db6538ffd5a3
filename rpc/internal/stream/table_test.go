package stream

import (
	"slices"
	"testing"
	"time"
)

// gather returns the calls of the next message, at most limit.
func gather(table *Table[int], now time.Time, limit int) (calls []int) {
	table.Gather(now, func(_ uint64, call *int, _ time.Duration) bool {
		if len(calls) == limit {
			return false
		}
		calls = append(calls, *call)
		return true
	})
	return calls
}

func TestLateResponseMissesTheNextCall(t *testing.T) {
	var table Table[int]
	now := time.Now()
	old := table.Add(new(1), now.Add(time.Second), 10, false)
	if table.TakeSent(old) != nil {
		t.Error("a response reached a call that was not sent")
	}
	gather(&table, now, 1)
	if sent, unsent := table.TakeExpired(now.Add(time.Second)); len(sent) != 1 || len(unsent) != 0 {
		t.Fatalf("expired: %d sent, %d unsent", len(sent), len(unsent))
	}
	next := table.Add(new(2), now.Add(time.Second), 20, false)
	gather(&table, now, 1)
	if uint32(next) != uint32(old) || table.TakeSent(old) != nil || table.TakeSent(next+1) != nil ||
		table.Bytes() != 20 {
		t.Errorf("ids %x and %x, %d bytes", old, next, table.Bytes())
	}
	if table.TakeSent(next) == nil || table.TakeSent(next) != nil || table.Len() != 0 {
		t.Error("the call was not taken exactly once")
	}
}

func TestGatherKeepsOrderAndLimits(t *testing.T) {
	var table Table[int]
	now := time.Now()
	later := now.Add(time.Second)
	table.Add(new(1), later, 1, false)
	table.Add(new(2), now, 1, false) // expired
	table.Take(table.Add(new(3), later, 1, false))
	table.Add(new(4), later, 1, false)
	table.Add(new(5), later, BatchBytes+1, false)
	table.Add(new(6), later, 1, false)
	table.Add(new(0), later, 1, true)
	for _, want := range [][]int{{0, 1}, {4}, {5}} {
		if got := gather(&table, now, 2); !slices.Equal(got, want) {
			t.Errorf("message %v, want %v", got, want)
		}
	}
	if sent, unsent := table.TakeAll(); len(sent) != 4 || len(unsent) != 2 || table.Queued() || table.Bytes() != 0 {
		t.Errorf("%d sent, %d unsent, queued %t, %d bytes", len(sent), len(unsent), table.Queued(), table.Bytes())
	}
}

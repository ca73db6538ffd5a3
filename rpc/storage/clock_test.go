package storage

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

func (r *memoryReplica) at(incarnation uint64, clock time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.incarnation = incarnation
	r.clock = clock
}

func wantHeartbeat(t *testing.T, client *Client, incarnation uint64, clock time.Duration) {
	t.Helper()
	if got := client.Heartbeat(); got.Incarnation != incarnation || got.Clock != clock {
		t.Errorf("got incarnation %d and clock %v, want %d and %v", got.Incarnation, got.Clock, incarnation, clock)
	}
}

// The node reports them with its hello and with each response. They are kept while
// it is down.
func TestIncarnationAndClockAreReported(t *testing.T) {
	replica := newMemoryReplica()
	replica.at(7, time.Hour)
	node := startNode(t, replica)
	client := node.connect(Options{})
	wantHeartbeat(t, client, 7, time.Hour)
	replica.at(7, 2*time.Hour)
	done := make(ended, 1)
	client.Do(readCall("k", time.Minute, done))
	done.wait(t)
	wantHeartbeat(t, client, 7, 2*time.Hour)

	node.kill()
	must.Eventually(t, "the node is down", func() bool { return client.Unavailable() != nil })
	wantHeartbeat(t, client, 7, 2*time.Hour)
	replica.at(8, time.Minute)
	node.start()
	must.Eventually(t, "the node is back", func() bool { return client.Unavailable() == nil })
	wantHeartbeat(t, client, 8, time.Minute)
}

func TestIdleNodeReportsItsClock(t *testing.T) {
	t.Parallel()
	if 2*pingInterval > coord.MessageLifetime/4 {
		t.Errorf("an idle node is asked every %v, messages live for %v", pingInterval, coord.MessageLifetime)
	}
	replica := newMemoryReplica()
	replica.at(1, time.Second)
	client := startNode(t, replica).connect(Options{})
	wantHeartbeat(t, client, 1, time.Second)
	replica.at(1, time.Minute)
	must.Eventually(t, "the clock is reported", func() bool { return client.Heartbeat().Clock == time.Minute })
}

func TestCallsCarryTheNodeClock(t *testing.T) {
	replica := newMemoryReplica()
	client := startNode(t, replica).connect(Options{})
	done := make(ended, 1)
	apply := applyCall("k", version(1, nil), done)
	drop := applyCall("k", version(1, nil), done)
	apply.Incarnation = 3
	apply.NodeClock = time.Hour
	drop.Kind = coord.CallDrop
	drop.Incarnation = 4
	drop.NodeClock = 2 * time.Hour
	for _, call := range []*coord.Call{apply, drop} {
		client.Do(call)
		if done.wait(t).Err != nil {
			t.Fatal(call.Err)
		}
		replica.mu.Lock()
		if replica.callIncarnation != call.Incarnation || replica.callHeartbeat != call.NodeClock {
			t.Errorf("%s of incarnation %d and clock %v arrived with %d and %v",
				call.Kind, call.Incarnation, call.NodeClock, replica.callIncarnation, replica.callHeartbeat)
		}
		replica.mu.Unlock()
	}
}

// Messages of two connections may arrive out of order.
func TestNodeClock(t *testing.T) {
	var clocks nodeClock
	for _, step := range []struct {
		incarnation, clock         uint64
		wantIncarnation, wantClock uint64
	}{
		{0, 0, 0, 0},
		{1, 50, 1, 50},
		{1, 40, 1, 50},
		{1, 60, 1, 60},
		{2, 5, 2, 5},
		{2, 4, 2, 5},
		{1, 70, 1, 70},
		{2, 6, 2, 6},
	} {
		clocks.report(&storagepb.ExchangeResponse{Incarnation: step.incarnation, Clock: step.clock}, time.Now())
		if got := clocks.last(); got.Incarnation != step.wantIncarnation || uint64(got.Clock) != step.wantClock {
			t.Errorf("after incarnation %d and clock %d: got %d and %d",
				step.incarnation, step.clock, got.Incarnation, got.Clock)
		}
	}
}

// The wall clock of a node is known as exactly as the fastest message allows, even if
// others are late. A step of it is seen at once.
func TestWallClockOfNode(t *testing.T) {
	var clocks nodeClock
	began := time.Now()
	wall := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, step := range []struct{ clock, took, ahead, want time.Duration }{
		{clock: 1 * time.Second, took: 500 * time.Millisecond, want: -500 * time.Millisecond},
		{clock: 2 * time.Second, took: time.Millisecond, want: -time.Millisecond},
		{clock: 3 * time.Second, took: 8 * time.Second, want: -2 * time.Millisecond}, // 1 ms for the drift of a second
		{clock: 4 * time.Second, took: time.Second, ahead: time.Hour, want: time.Hour - 3*time.Millisecond},
	} {
		now := began.Add(step.clock + step.took)
		clocks.report(&storagepb.ExchangeResponse{
			Incarnation: 1, Clock: uint64(step.clock), Wall: wall.Add(step.clock + step.ahead).UnixNano(),
		}, now)
		last := clocks.last()
		if got := last.WallAt(now).Sub(wall.Add(step.clock + step.took)); got != step.want {
			t.Errorf("at %v the node's clock is taken to be wrong by %v, want %v", step.clock, got, step.want)
		}
	}
}

package pebble

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// testClock is a node's own clock that a test moves.
type testClock struct{ now atomic.Int64 }

func (c *testClock) read() time.Duration     { return time.Duration(c.now.Load()) }
func (c *testClock) advance(d time.Duration) { c.now.Add(int64(d)) }

// TestOldMessagesAreRejected measures the age of messages with the node's own clock.
func TestOldMessagesAreRejected(t *testing.T) {
	var clock testClock
	clock.advance(time.Hour)
	n := openTestNode(t, NodeOptions{Clock: clock.read})
	reported := n.Heartbeat()
	incarnation, heartbeat := reported.Incarnation, reported.Clock
	if heartbeat != time.Hour || incarnation == 0 {
		t.Fatalf("heard incarnation %d and clock %v, want one and 1h", incarnation, heartbeat)
	}
	messages := func() []*coord.Call {
		return []*coord.Call{
			{Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: "k", Version: testVersion(1, []byte("v")), Incarnation: incarnation, NodeClock: heartbeat},
			{Kind: coord.CallApply, Intent: coord.IntentRepair, Keyspace: "t", Key: "long", Version: testVersion(1, make([]byte, 2*inlineBytes)), Incarnation: incarnation, NodeClock: heartbeat},
			{Kind: coord.CallDrop, Keyspace: "t", Key: "k", Version: testVersion(1, nil), Incarnation: incarnation, NodeClock: heartbeat},
		}
	}
	clock.advance(coord.MessageLifetime + 1)
	for _, call := range messages() {
		if do(n, call); !errors.Is(call.Err, coord.ErrReplicaRejected) || !strings.Contains(call.Err.Error(), "old") {
			t.Errorf("%s with a message that is too old: error %v", call.Kind, call.Err)
		}
	}
	for _, key := range []string{"k", "long"} {
		if got := read(n, key); got.Err != nil || got.Held.Exists() {
			t.Errorf("key %s: got %s, error %v", key, &got.Held.Head, got.Err)
		}
	}
	heartbeat = clock.read() - coord.MessageLifetime + time.Microsecond // the commits before took some nanoseconds
	for _, call := range messages() {
		if do(n, call); call.Err != nil {
			t.Errorf("%s with the oldest accepted message: %v", call.Kind, call.Err)
		}
	}
	n = reopen(t, n)
	for _, call := range messages() {
		if do(n, call); !errors.Is(call.Err, coord.ErrReplicaRejected) || !strings.Contains(call.Err.Error(), "incarnation") {
			t.Errorf("%s with a message to the incarnation before: error %v", call.Kind, call.Err)
		}
	}
}

// TestDeadFor checks that a node counts how long it has held deletions and expired versions
// with its own clock, and from zero after a restart.
func TestDeadFor(t *testing.T) {
	var clock testClock
	var wall atomic.Int64
	wall.Store(int64(1000 * time.Hour))
	n := openTestNode(t, NodeOptions{Clock: clock.read, Wall: func() time.Time { return time.Unix(0, wall.Load()) }})
	want := func(age time.Duration, keys ...string) {
		t.Helper()
		age -= time.Microsecond // each commit has a time of its own, if only a nanosecond later
		page, err := n.Scan(t.Context(), coord.ScanRequest{Span: ring.Everything(), DeadFor: age, Limit: 100})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, item := range page.Items {
			got = append(got, item.Position.Key)
		}
		if slices.Sort(got); !slices.Equal(got, keys) {
			t.Errorf("dead for %v: %q, want %q", age, got, keys)
		}
	}
	clock.advance(time.Hour)
	ends := testVersion(wall.Load()-1, []byte("v"))
	ends.Expires = wall.Load() + int64(30*time.Minute)
	for key, v := range map[string]coord.Version{"gone": deletion(1), "ends": ends, "stays": testVersion(1, []byte("v"))} {
		mustApply(t, n, key, v)
	}
	want(time.Millisecond)
	clock.advance(20 * time.Minute)
	wall.Add(int64(20 * time.Minute))
	want(20*time.Minute, "gone")
	want(20*time.Minute + time.Millisecond)
	clock.advance(20 * time.Minute)
	wall.Add(int64(20 * time.Minute))
	want(40*time.Minute, "gone")
	want(10*time.Minute, "ends", "gone") // it expired 10 minutes ago
	want(10*time.Minute+time.Millisecond, "gone")
	// The wall clock jumps ahead.
	wall.Add(int64(100 * time.Hour))
	want(40*time.Minute, "ends", "gone")
	want(40*time.Minute + time.Millisecond)
	// The same version is delivered again.
	mustApply(t, n, "gone", deletion(1))
	want(40*time.Minute, "ends", "gone")

	clock.now.Store(0)
	n = reopen(t, n)
	want(time.Millisecond)
	clock.advance(30 * time.Minute)
	want(30*time.Minute, "ends", "gone")
	want(30*time.Minute + time.Millisecond)
}

package pebble

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/ring"
)

// wallNode is a node in virtual time whose wall clock the test sets, in nanoseconds.
type wallNode struct {
	*Node
	t    *testing.T
	wall atomic.Int64
}

func openWallNode(t *testing.T) *wallNode {
	w := &wallNode{t: t}
	w.Node = openTestNode(t, NodeOptions{
		MemoryBytes: MinMemoryBytes, Wall: func() time.Time { return time.Unix(0, w.wall.Load()) },
	})
	return w
}

func (w *wallNode) wantSize(want int) {
	w.t.Helper()
	time.Sleep(2 * countExpiredEvery)
	if got, err := ask(w.t, w, coord.SizesRequest{Keyspaces: []string{"t"}}); err != nil || got[0].Live != int64(want) {
		w.t.Fatalf("at %d: size %v, error %v; want %d", w.wall.Load(), got, err, want)
	}
}

// strip strips all that it may, and returns the number of calls.
func (w *wallNode) strip(before int64) (calls int) {
	w.t.Helper()
	for more := true; more; calls++ {
		stripped, err := ask(w.t, w, coord.StripRequest{Before: before})
		if err != nil {
			w.t.Fatal(err)
		}
		more = stripped.More
	}
	return calls
}

func expiringVersion(timestamp, expires int64, size int) coord.Version {
	v := testVersion(timestamp, make([]byte, size))
	v.Expires = expires
	return v
}

// TestExpiriesFollowModel mixes writes, drops, strips, restarts and jumps of the clock.
func TestExpiriesFollowModel(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		w := openWallNode(t)
		random := rand.New(rand.NewPCG(1, 2))
		model := map[string]coord.Version{}
		someTime := func() int64 { return 1000 + random.Int64N(20) }
		for step := range int64(300) {
			key := fmt.Sprint("k", random.IntN(8))
			v := expiringVersion(step+1, someTime(), random.IntN(2*inlineBytes))
			switch kind := random.IntN(20); {
			case kind < 12:
				if kind == 0 {
					v = deletion(step + 1)
				} else if kind == 1 {
					v.Expires = 0
				}
				mustApply(t, w.Node, key, v)
				model[key] = v
			case kind < 13 && model[key].Timestamp != 0:
				err := do(w.Node, &coord.Call{
					Kind: coord.CallDrop, Keyspace: "t", Key: key, Version: coord.Version{Head: model[key].Head},
				}).Err
				if err != nil {
					t.Fatal(err)
				}
				delete(model, key)
			case kind < 16:
				w.wall.Store(someTime())
			case kind < 19:
				before := someTime()
				w.strip(before)
				for key, v := range model {
					if v.Expires != 0 && v.Expires < before && v.Expires <= w.wall.Load() {
						v.Stripped = true
						v.Value = nil
						model[key] = v
					}
				}
			default:
				w.Node = reopen(t, w.Node)
			}
			size := 0
			for key, want := range model {
				got := read(w.Node, key)
				if got.Err != nil || got.Held.Stripped != want.Stripped || len(got.Held.Value) != len(want.Value) {
					t.Fatalf("step %d: %s has %d bytes, stripped %t, error %v; want %d, %t",
						step, key, len(got.Held.Value), got.Held.Stripped, got.Err, len(want.Value), want.Stripped)
				}
				if want.Live(time.Unix(0, w.wall.Load())) {
					size += len(key) + len(want.Value)
				}
			}
			w.wantSize(size)
		}
	})
}

func TestManyValuesExpireAtOnce(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const keys, size = expiry.MovedAtOnce + 10, len("k0000") + 1
		w := openWallNode(t)
		for i := range keys {
			mustApply(t, w.Node, fmt.Sprintf("k%04d", i), expiringVersion(1, 100, 1))
		}
		for _, step := range []struct{ wall, size int }{{99, keys * size}, {100, 0}, {99, keys * size}, {200, 0}} {
			w.wall.Store(int64(step.wall))
			w.wantSize(step.size)
		}
		if calls := w.strip(200); calls != keys/expiry.DrainedAtOnce+1 {
			t.Errorf("stripped in %d calls, want %d", calls, keys/expiry.DrainedAtOnce+1)
		}
		w.wall.Store(0)
		w.wantSize(0)
	})
}

func TestStrippedBytesAreReclaimedAfterRestart(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		w := openWallNode(t)
		random := rand.NewChaCha8([32]byte{})
		for i := range 6 {
			v := expiringVersion(1, 100, 1<<20)
			_, _ = random.Read(v.Value) // it never fails
			mustApply(t, w.Node, fmt.Sprint("k", i), v)
		}
		if err := w.db.Flush(); err != nil {
			t.Fatal(err)
		}
		w.wall.Store(200)
		w.strip(200)
		w.Node = reopen(t, w.Node)
		time.Sleep(3 * eraseEvery)
		if size := w.Stats().TableBytes; size > 1<<20 {
			t.Errorf("the tables have %d bytes", size)
		}
	})
}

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
	incarnation := reported.Incarnation
	heartbeat := reported.Clock
	if heartbeat != time.Hour || incarnation == 0 {
		t.Fatalf("heard incarnation %d and clock %v, want one and 1h", incarnation, heartbeat)
	}
	messages := func() []*coord.Call {
		return []*coord.Call{
			{
				Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: "k",
				Version: testVersion(1, []byte("v")), Incarnation: incarnation, NodeClock: heartbeat,
			},
			{
				Kind: coord.CallApply, Intent: coord.IntentRepair, Keyspace: "t", Key: "long",
				Version: testVersion(1, make([]byte, 2*inlineBytes)), Incarnation: incarnation, NodeClock: heartbeat,
			},
			{
				Kind: coord.CallDrop, Keyspace: "t", Key: "k", Version: testVersion(1, nil), Incarnation: incarnation,
				NodeClock: heartbeat,
			},
		}
	}
	clock.advance(coord.MessageLifetime + 1)
	for _, call := range messages() {
		do(n, call)
		if !errors.Is(call.Err, coord.ErrReplicaRejected) || !strings.Contains(call.Err.Error(), "old") {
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
		do(n, call)
		if call.Err != nil {
			t.Errorf("%s with the oldest accepted message: %v", call.Kind, call.Err)
		}
	}
	n = reopen(t, n)
	for _, call := range messages() {
		do(n, call)
		if !errors.Is(call.Err, coord.ErrReplicaRejected) || !strings.Contains(call.Err.Error(), "incarnation") {
			t.Errorf("%s with a message to the incarnation before: error %v", call.Kind, call.Err)
		}
	}
}

// TestDeadFor checks that a node counts how long it has held deletions and expired versions
// with its own clock, which continues after a restart.
func TestDeadFor(t *testing.T) {
	var clock testClock
	var wall atomic.Int64
	wall.Store(int64(1000 * time.Hour))
	n := openTestNode(t, NodeOptions{Clock: clock.read, Wall: func() time.Time { return time.Unix(0, wall.Load()) }})
	want := func(age time.Duration, keys ...string) {
		t.Helper()
		age -= time.Microsecond // each commit has a time of its own, if only a nanosecond later
		page, err := ask(t, n, coord.GarbageRequest{Span: ring.Everything(), DeadFor: age, Limit: 100})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, item := range page.Items {
			got = append(got, item.Position.Key)
		}
		slices.Sort(got)
		if !slices.Equal(got, keys) {
			t.Errorf("dead for %v: %q, want %q", age, got, keys)
		}
	}
	clock.advance(time.Hour)
	ends := testVersion(wall.Load()-1, []byte("v"))
	ends.Expires = wall.Load() + int64(30*time.Minute)
	for key, v := range map[string]coord.Version{
		"gone": deletion(1), "ends": ends, "stays": testVersion(1, []byte("v")),
	} {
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

	restart := func() {
		t.Helper()
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
		clock.now.Store(0)
		n = openTestNode(t, n.opts)
	}
	restart()
	clock.advance(30 * time.Minute)
	want(70*time.Minute, "ends", "gone")
	want(70*time.Minute + time.Millisecond)
	restart()
	clock.advance(2 * time.Hour)
	want(190*time.Minute, "ends", "gone")
	want(190*time.Minute + time.Millisecond)
}

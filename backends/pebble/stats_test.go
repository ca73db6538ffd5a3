package pebble

import (
	"errors"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func TestStatsFollowTheNode(t *testing.T) {
	n := openTestNode(t, NodeOptions{Dir: t.TempDir()})
	before := n.Stats()
	if before.Keys != 0 || before.DiskFreeBytes == 0 || before.DiskFull || before.FileBytes == 0 ||
		len(before.Tables) == 0 {
		t.Errorf("empty: %+v", before)
	}
	for _, key := range []string{"a", "b", "c"} {
		mustApply(t, n, key, testVersion(1, make([]byte, 100)))
	}
	if s := n.Stats(); s.TableBytesWritten != 0 {
		t.Errorf("%d bytes were written to tables before the first flush", s.TableBytesWritten)
	}
	if err := n.db.Flush(); err != nil {
		t.Fatal(err)
	}
	after := n.Stats()
	if after.Keys != 3 || after.Commits != 3 || after.CommitTime <= 0 || after.Flushes != 1 ||
		after.LogBytesWritten < 300 ||
		after.TableBytesWritten < 300 || after.ReadAmplification != 1 || after.MemTableBytes == 0 {
		t.Errorf("after three writes and a flush: %+v", after)
	}
	must.Eventually(t, "nothing waits, not even a job", func() bool {
		s := n.Stats()
		return s.QueuedReads == 0 && s.QueuedWrites == 0 && s.QueuedBytes == 0
	})
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	n.Stats() // must not use the closed database
}

func TestQueueLength(t *testing.T) {
	q := newQueue(10, 1<<20)
	call := &coord.Call{Key: "k"}
	q.push(call)
	q.push(call)
	if calls, bytes := q.length(); calls != 2 || bytes != 2*callBytes(call) {
		t.Errorf("%d calls of %d bytes", calls, bytes)
	}
	q.take(nil, 1, 1<<20)
	if calls, bytes := q.length(); calls != 1 || bytes != callBytes(call) {
		t.Errorf("after one was taken: %d calls of %d bytes", calls, bytes)
	}
}

// TestMemTablesDiffer checks that replicas, which get the same writes, do not all flush at
// the same moment.
func TestMemTablesDiffer(t *testing.T) {
	m := divideMemory(DefaultMemoryBytes)
	sizes := map[uint64]bool{}
	for range 20 {
		size := m.randomMemTable()
		if size > m.memTable || size < m.memTable/2 {
			t.Errorf("a memtable has %d bytes, the limit is %d", size, m.memTable)
		}
		sizes[size] = true
	}
	if len(sizes) < 10 {
		t.Errorf("20 stores have memtables of %d sizes", len(sizes))
	}
}

func TestLargeCallJoinsSmallOnes(t *testing.T) {
	q := newQueue(10, 1<<10)
	large := &coord.Call{Version: coord.Version{Value: make([]byte, 1<<20)}}
	small := q.push(&coord.Call{})
	first := q.push(large)
	second := q.push(large)
	if small != nil || first != nil || !errors.Is(second, errQueueFull) {
		t.Errorf("got %v, %v and %v; want only the last one rejected", small, first, second)
	}
}

func TestSmallCallsJoinALargeOne(t *testing.T) {
	const limit, small = 400 * callOverhead, 100
	q := newQueue(1000, limit)
	large := &coord.Call{Version: coord.Version{Value: make([]byte, limit)}}
	for range 2 {
		if q.push(large) != nil || !errors.Is(q.push(large), errQueueFull) {
			t.Fatal("want room for exactly one large call")
		}
		for i := range small + 1 {
			if accepted := q.push(new(coord.Call)) == nil; accepted != (i < small) {
				t.Fatalf("small call %d is accepted: %t, want %d of them", i+1, accepted, small)
			}
		}
		q.take(nil, 1000, 2*limit)
	}
}

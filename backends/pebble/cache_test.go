package pebble

import (
	"bytes"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/ring"
)

// TestReadsAgreeWithCommits writes and reads a few keys through a cache that has room for
// hardly any of them, and through one that has room for all.
func TestReadsAgreeWithCommits(t *testing.T) {
	for _, size := range []int64{2 << 10, 32 << 10, 8 << 20} {
		t.Run(fmt.Sprintf("%d bytes", size), func(t *testing.T) { testReadsAgree(t, size) })
	}
}

func testReadsAgree(t *testing.T, size int64) {
	n := openTestNode(t, NodeOptions{KeyCacheBytes: size})
	const keys, writes = 200, 4000
	// Each value names its version. Some are too long for the cache, some for a record.
	value := func(timestamp int64) []byte {
		v := []byte(fmt.Sprint(timestamp))
		switch {
		case timestamp%5 == 0:
			v = append(v, make([]byte, inlineBytes/2)...)
		case timestamp%7 == 0:
			v = append(v, make([]byte, inlineBytes)...)
		}
		return v
	}
	var acknowledged [keys]atomic.Int64
	stop := make(chan struct{})
	var running sync.WaitGroup
	for r := range 3 {
		running.Go(func() {
			for i := r; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				k := i * 7 % keys
				least := acknowledged[k].Load()
				kind := coord.CallHead + coord.CallKind(i%2)
				call := do(n, &coord.Call{Kind: kind, Keyspace: "t", Key: fmt.Sprint(k)})
				if call.Err != nil || call.Held.Timestamp < least {
					t.Errorf("%s of key %d: got %s, error %v, after %d was acknowledged",
						kind, k, &call.Held.Head, call.Err, least)
					return
				}
				if kind == coord.CallRead && call.Held.Exists() &&
					!bytes.Equal(call.Held.Value, value(call.Held.Timestamp)) {
					t.Errorf("key %d: got %s with the value of another version", k, &call.Held.Head)
					return
				}
			}
		})
	}
	for i := range writes {
		k := i % keys
		call := apply(n, fmt.Sprint(k), testVersion(int64(i+1), value(int64(i+1))))
		if call.Err != nil {
			t.Error(call.Err)
			break
		}
		acknowledged[k].Store(call.Held.Timestamp)
	}
	close(stop)
	running.Wait()
}

// answered records whether a call was finished before Do returned.
type answered struct{ done bool }

func (a *answered) Done(*coord.Call) { a.done = true }

func TestCachedReadsFinishAtOnce(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	mustApply(t, n, "k", testVersion(1, []byte("value")))
	mustApply(t, n, "deleted", deletion(1))
	read(n, "absent")
	n.calls.reads.close(errClosed) // only Do can answer now
	for key, want := range map[string]string{"k": "value", "deleted": "", "absent": ""} {
		var caller answered
		call := &coord.Call{
			Kind: coord.CallRead, Keyspace: "t", Key: key, Token: plainToken("t", key), Caller: &caller,
		}
		n.Do(call)
		if !caller.done || call.Err != nil || string(call.Held.Value) != want ||
			call.Held.Live(time.Now()) != (key == "k") {
			t.Errorf("key %s: finished %t with %q, error %v, want %q at once",
				key, caller.done, call.Held.Value, call.Err, want)
		}
	}
}

func TestReceiverMayChangeTheResponse(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	mustApply(t, n, "k", testVersion(1, []byte("value")))
	n = reopen(t, n) // the first read fills the cache, the others are answered from it
	for i := range 3 {
		call := read(n, "k")
		if call.Err != nil || string(call.Held.Value) != "value" {
			t.Errorf("read %d: got %q, error %v", i, call.Held.Value, call.Err)
		}
		clear(call.Held.Value)
	}
}

// A value above Call.MaxValue is omitted, whether or not its head is cached.
func TestLongValueIsOmitted(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	const size = 2 * inlineBytes
	mustApply(t, n, "k", testVersion(1, make([]byte, size)))
	for _, most := range []int{size - 1, size, 0} {
		n.records.cache.Reset(false)
		for range 2 {
			call := do(n, &coord.Call{Kind: coord.CallRead, Keyspace: "t", Key: "k", MaxValue: most})
			omitted := most == size-1
			if call.Err != nil || !call.Held.Exists() || call.Omitted != omitted ||
				(len(call.Held.Value) == 0) != omitted {
				t.Errorf("at most %d bytes: got %d, omitted %t, error %v",
					most, len(call.Held.Value), call.Omitted, call.Err)
			}
		}
	}
}

func userKey(i int) string    { return fmt.Sprint("key", i) }
func receiptKey(i int) string { return coord.ReceiptKey(fmt.Sprint(i)) }
func stampedKey(i int) string { return coord.Stamp(1 + i).Key("call") }

// callEach makes a call for each key with a number in [from, to), and returns how many have missed the cache.
func callEach(t *testing.T, n *Node, kind coord.CallKind, key func(int) string, from, to int) uint64 {
	t.Helper()
	before := n.records.cache.misses.Load()
	for i := from; i < to; i++ {
		call := do(n, &coord.Call{
			Kind:     kind,
			Intent:   coord.IntentWrite,
			Keyspace: "t",
			Key:      key(i),
			Version:  testVersion(1, make([]byte, 80)),
		})
		if call.Err != nil {
			t.Fatal(call.Err)
		}
	}
	return n.records.cache.misses.Load() - before
}

func withSmallCache(t *testing.T, test func(*testing.T, *Node)) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{KeyCacheBytes: 64 << 10})
		time.Sleep(time.Second)
		test(t, n)
	})
}

func TestRecordsDoNotEvictTheKeysOfUsers(t *testing.T) {
	withSmallCache(t, func(t *testing.T, n *Node) {
		callEach(t, n, coord.CallApply, userKey, 0, 300)
		callEach(t, n, coord.CallApply, receiptKey, 0, 2000)
		if misses := callEach(t, n, coord.CallApply, stampedKey, 0, 2000); misses != 0 {
			t.Errorf("%d new stamped keys were looked up on disk", misses)
		}
		// A start loads no values unless all of them fit.
		kinds := map[string]coord.CallKind{"before": coord.CallRead, "after": coord.CallHead}
		for _, when := range []string{"before", "after"} {
			if misses := callEach(t, n, kinds[when], userKey, 0, 400); misses != 0 {
				t.Errorf("%d reads of present and absent keys went to disk %s a restart", misses, when)
			}
			if !read(n, receiptKey(0)).Held.Exists() || !read(n, stampedKey(0)).Held.Exists() {
				t.Errorf("an evicted record seems absent %s a restart", when)
			}
			n = reopen(t, n)
			time.Sleep(time.Second)
		}
	})
}

func TestCacheBecomesCompleteAgain(t *testing.T) {
	for _, key := range []func(int) string{userKey, receiptKey} {
		withSmallCache(t, func(t *testing.T, n *Node) {
			callEach(t, n, coord.CallApply, key, 0, 2000)
			receipts := n.tree.Totals().Receipts
			if n.records.cache.HasRoom(2000-receipts, receipts) || callEach(t, n, coord.CallHead, key, -1, 0) == 0 {
				t.Fatalf("the cache claims room for all keys like %q", key(0))
			}
			callEach(t, n, coord.CallDrop, key, 500, 2000)
			time.Sleep(2 * reloadEvery)
			if misses := callEach(t, n, coord.CallHead, key, 0, 3000); misses != 0 {
				t.Errorf("%d lookups of keys like %q went to disk", misses, key(0))
			}
		})
	}
}

func TestDroppedRecordsLeaveTheCache(t *testing.T) {
	withSmallCache(t, func(t *testing.T, n *Node) {
		for i := 0; i < 2000; i += 20 {
			callEach(t, n, coord.CallApply, stampedKey, i, i+20)
			callEach(t, n, coord.CallDrop, stampedKey, i, i+20)
		}
		if got := n.Stats().KeyCache; got.Bytes > 8<<10 || got.Misses != 0 {
			t.Errorf("the cache has %+v, want little more than the memory of 20 keys, and no misses", got)
		}
	})
}

func TestScanReadsFewSkippedRecords(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	callEach(t, n, coord.CallApply, receiptKey, 0, 2000)
	filter := keyFilter{keyspace: "t", skip: coord.InternalPrefixes()}
	visits := 0
	all := ring.Everything()
	err := n.records.walkFiltered(t.Context(), n.db, filter, all, nil, func(coord.Position, *record) (bool, error) {
		visits++
		return true, nil
	})
	if err != nil || visits <= maxSequentialSkip || visits > 100 {
		t.Errorf("%d of 2000 records were read, error %v; want a few, at which a page can end", visits, err)
	}
}

// plainToken returns the token of a key whose tenant has no partitions.
func plainToken(tenant, key string) ring.Token { return ring.Partitioner{Tenant: tenant}.Token(key) }

package pebble

import (
	"crypto/rand"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

// gatedDisk counts the bytes that are read from tables, and can make those reads wait.
type gatedDisk struct {
	vfs.FS
	closed         atomic.Bool
	pass           chan struct{} // While closed is set, each read waits to receive from pass.
	waiting, bytes atomic.Int64
	delay          atomic.Int64 // delay is how many nanoseconds each read takes.
}

func (d *gatedDisk) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := d.FS.Open(name, opts...)
	if err != nil || !strings.HasSuffix(name, ".sst") {
		return f, err
	}
	return gatedTable{f, d}, nil
}

type gatedTable struct {
	vfs.File
	disk *gatedDisk
}

func (f gatedTable) ReadAt(p []byte, offset int64) (int, error) {
	if f.disk.closed.Load() {
		f.disk.waiting.Add(1)
		<-f.disk.pass
		f.disk.waiting.Add(-1)
	}
	time.Sleep(time.Duration(f.disk.delay.Load()))
	f.disk.bytes.Add(int64(len(p)))
	return f.File.ReadAt(p, offset)
}

func (d *gatedDisk) wantWaiting(t *testing.T, want int64) {
	t.Helper()
	synctest.Wait()
	if got := d.waiting.Load(); got != want {
		t.Errorf("%d reads wait for the disk, want %d", got, want)
	}
}

func coldKey(i int) string { return fmt.Sprintf("k%04d", i) }

// startCalls sends a call for each of the first keys, with a version that has a random value.
func startCalls(n *Node, kind coord.CallKind, keys int, timestamp int64, valueBytes int) finished {
	done := make(finished, keys)
	for i := range keys {
		value := make([]byte, valueBytes)
		rand.Read(value)
		n.Do(&coord.Call{
			Kind: kind, Intent: coord.IntentWrite, Keyspace: "t", Key: coldKey(i),
			Token: plainToken("t", coldKey(i)), Version: testVersion(timestamp, value), Caller: done,
		})
	}
	return done
}

// wantTimestamps waits for the calls of startCalls, and checks which version they have found.
func wantTimestamps(t *testing.T, done finished, timestamp int64) {
	t.Helper()
	for range cap(done) {
		if call := <-done; call.Err != nil || call.Held.Timestamp != timestamp {
			t.Fatalf("key %s has %s, want timestamp %d; error %v", call.Key, &call.Held.Head, timestamp, call.Err)
		}
	}
}

// openColdNode returns a node whose keys have timestamp 2, and are in no cache. It needs virtual time.
func openColdNode(t *testing.T, keys, valueBytes int) (*Node, *gatedDisk) {
	disk := &gatedDisk{FS: vfs.NewMem(), pass: make(chan struct{})}
	n := openTestNode(t, NodeOptions{FS: disk})
	synctest.Wait()
	wantTimestamps(t, startCalls(n, coord.CallApply, keys, 2, valueBytes), 2)
	must.Succeed(t, n.db.Flush())
	synctest.Wait()
	n.records.cache.Reset(false)
	return n, disk
}

// withGatedNode runs a test on a node on which each of 50 keys needs exactly one read, which waits.
func withGatedNode(t *testing.T, test func(t *testing.T, n *Node, disk *gatedDisk, keys int)) {
	virtualtime.Test(t, func(t *testing.T) {
		const keys = 50
		n, disk := openColdNode(t, keys+1, inlineBytes)
		// All reads share the table's filter and index, and would otherwise wait for one read of those.
		must.Succeed(t, read(n, coldKey(keys)).Err)
		listToEnd(t, n, byName())
		disk.closed.Store(true)
		test(t, n, disk, keys)
	})
}

func TestQueuedReadsRunSideBySide(t *testing.T) {
	withGatedNode(t, func(t *testing.T, n *Node, disk *gatedDisk, keys int) {
		done := startCalls(n, coord.CallRead, keys, 0, 0)
		disk.wantWaiting(t, maxReaders)

		disk.closed.Store(false)
		disk.pass <- struct{}{}
		synctest.Wait()
		if left := keys - len(done); left != maxReaders-1 {
			t.Errorf("%d calls wait although a reader is free, want only the %d that hang", left, maxReaders-1)
		}
		close(disk.pass)
		wantTimestamps(t, done, 2)
	})
}

func TestLookupsOfABatchRunSideBySide(t *testing.T) {
	withGatedNode(t, func(t *testing.T, n *Node, disk *gatedDisk, keys int) {
		queued := make(chan error)
		holdCommitter(n, queued)
		synctest.Wait()
		outdated := startCalls(n, coord.CallApply, keys, 1, 1)
		newest := startCalls(n, coord.CallApply, keys, 4, 1)
		overtaken := startCalls(n, coord.CallApply, keys, 3, 1)
		close(queued)
		disk.wantWaiting(t, maxLookups)

		time.Sleep(stalledAfter + time.Second)
		if n.Probe() == nil {
			t.Error("lookups that hang are not reported as a stall")
		}
		close(disk.pass)
		wantTimestamps(t, outdated, 2)
		wantTimestamps(t, newest, 4)
		wantTimestamps(t, overtaken, 4)
	})
}

func TestValuesOfAPageAreReadSideBySide(t *testing.T) {
	withGatedNode(t, func(t *testing.T, n *Node, disk *gatedDisk, keys int) {
		req := byName()
		req.ValueBytes = 1 << 20
		req.Limit = keys
		pages := make(chan coord.ScanPage)
		go func() {
			page, err := ask(t, n, req)
			if err != nil || len(page.Items) != keys {
				t.Errorf("%d items, error %v", len(page.Items), err)
			}
			pages <- page
		}()
		disk.wantWaiting(t, maxLookups)

		disk.closed.Store(false)
		replaced := coldKey(keys - 1)
		mustApply(t, n, replaced, testVersion(3, make([]byte, inlineBytes)))
		close(disk.pass)
		for _, item := range (<-pages).Items {
			want := item.Position.Key != replaced
			if item.Head.Timestamp != 2 || item.Valued != want || (len(item.Value) == inlineBytes) != want {
				t.Errorf("key %s has %s with %d bytes", item.Position.Key, &item.Head, len(item.Value))
			}
		}
	})
}

package pebble

import (
	"encoding/binary"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/ring"
)

// wantListedHeads checks that a scan by name shows the versions of the records, and returns their number.
func wantListedHeads(t *testing.T, n *Node, when string) int {
	t.Helper()
	all := coord.ScanRequest{Span: ring.Everything(), Keyspace: "t", Limit: coord.MaxScanPage}
	want := must.Value(ask(t, n, all))(t).Items
	slices.SortFunc(want, func(a, b coord.ScanItem) int { return coord.ByName.Compare(a.Position, b.Position) })
	if got := must.Value(ask(t, n, byName()))(t).Items; !reflect.DeepEqual(got, want) {
		t.Fatalf("%s: the %d listed versions differ from the %d records", when, len(got), len(want))
	}
	return len(want)
}

func TestListingReadsNoRecords(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const pageKeys, mostForEachKey = 100, 200
		n, disk := openColdNode(t, 2000, 1<<10)
		req := byName()
		req.Limit = 1
		must.Value(ask(t, n, req))(t) // The first scan opens the table.

		req.Limit = pageKeys
		for i, filter := range []coord.ValueFilter{coord.AllValues, coord.CheapValues, coord.NoValues} {
			req.Prefix = fmt.Sprintf("k%02d", 5+5*i)
			req.ValueFilter = filter
			if filter != coord.AllValues {
				req.ValueBytes = 1 << 20
			}
			disk.bytes.Store(0)
			found, _ := listToEnd(t, n, req)
			each := disk.bytes.Load() / pageKeys
			t.Logf("filter %d: %d bytes are read for each key", filter, each)
			if len(found) != pageKeys || each == 0 || each > mostForEachKey {
				t.Errorf("%d keys, want %d with 1 to %d bytes each", len(found), pageKeys, mostForEachKey)
			}
		}
	})
}

func TestListingNeitherShowsNorAwaitsAnUnsyncedCommit(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		hang := newHang()
		n := openTestNode(t, NodeOptions{FS: errorfs.Wrap(vfs.NewMem(), hang), Sync: true})
		wantTimestamps(t, startCalls(n, coord.CallApply, 1, 1, 1), 1)
		wantListedHeads(t, n, "before the commit")
		synctest.Wait()

		hang.armed.Store(true)
		done := startCalls(n, coord.CallApply, 1, 2, 1)
		synctest.Wait()
		var listed []coord.ScanItem
		go func() {
			page, _ := ask(t, n, byName())
			listed = page.Items
		}()
		synctest.Wait()
		if len(listed) != 1 || listed[0].Head.Timestamp != 1 {
			t.Errorf("during the commit, the listing has %+v", listed)
		}

		close(hang.release)
		wantTimestamps(t, done, 2)
		wantListedHeads(t, n, "after the commit")
	})
}

func TestHalfBuiltHeadsAgreeWithRecords(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{})
		wantTimestamps(t, startCalls(n, coord.CallApply, 3*indexStepRecords, 1, 1), 1)
		voidHeads(t, n)
		synctest.Wait()
		wantTimestamps(t, startCalls(n, coord.CallApply, 100, 2, 2), 2)
		mustApply(t, n, coldKey(200), deletion(2))
		wantListedHeads(t, n, "during the build")
		if n.names.Heads.Complete() {
			t.Fatal("the build has not rested")
		}

		n = reopen(t, n)
		wantListedHeads(t, n, "after a restart")
		time.Sleep(time.Second)
		if !n.names.Heads.Complete() {
			t.Fatal("the build has not ended")
		}
		wantListedHeads(t, n, "after the build")
	})
}

func TestHeadsEndWithTheirLostRecords(t *testing.T) {
	const keys = 100
	n := openTestNode(t, NodeOptions{})
	fillKeyspace(t, n, "t", keys)
	cutOut(t, n, []byte{layout.Record}, []byte{layout.Record, 0x80})
	if left := wantListedHeads(t, n, "after the loss"); left == 0 || left == keys {
		t.Fatalf("%d of %d keys are left", left, keys)
	}

	n = reopen(t, n)
	must.Eventually(t, "the heads are rebuilt", n.names.Heads.Complete)
	wantListedHeads(t, n, "after a restart")
}

// Release 0.4.0 may have been stopped before it had added the heads to the entries of older releases.
func TestEntryWithoutAHeadIsListed(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	mustApply(t, n, "k", testVersion(1, nil))
	storeRaw(t, n, []byte("nt\x00k"), binary.BigEndian.AppendUint64(nil, uint64(plainToken("t", "k"))))
	if listed := wantListedHeads(t, n, "with only a token in the entry"); listed != 1 {
		t.Errorf("%d keys are listed", listed)
	}
}

// observedReader remembers its last iterator.
type observedReader struct {
	pebble.Reader
	it *pebble.Iterator
}

func (r *observedReader) NewIter(o *pebble.IterOptions) (_ *pebble.Iterator, err error) {
	r.it, err = r.Reader.NewIter(o)
	return r.it, err
}

func TestListingSkipsOverwrittenEntries(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	mustApply(t, n, "last", testVersion(1, nil))
	for i := range int64(200) {
		mustApply(t, n, "hot", testVersion(1+i, nil))
	}

	r := &observedReader{Reader: n.db}
	steps := 0
	must.Succeed(t, n.names.Walk(r, new(byName()), func(coord.Position, []byte) (bool, error) {
		steps = r.it.Stats().ForwardStepCount[pebble.InternalIterCall]
		return true, nil
	}))
	if steps == 0 || steps > 10 {
		t.Errorf("a walk over two keys takes %d steps", steps)
	}
}

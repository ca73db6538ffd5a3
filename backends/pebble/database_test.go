package pebble

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

// flushKey writes a table with one key, outside the namespaces of the node.
func flushKey(t *testing.T, n *Node, key string) {
	t.Helper()
	must.Succeed(t, n.db.Set([]byte("\xfe"+key), nil, pebble.NoSync))
	must.Succeed(t, n.db.Flush())
}

func compactKey(t *testing.T, n *Node, key string) error {
	return n.db.Compact(t.Context(), []byte("\xfe"+key), []byte("\xfe"+key+"\x00"), false)
}

// Pebble keeps the metadata of a table with deletions in memory until the table's statistics are collected.
func TestTablesWithDeletionsLeaveNoBacklog(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{})
		for range 10 {
			must.Succeed(t, n.db.DeleteRange([]byte("\xfea"), []byte("\xfeb"), pebble.NoSync))
			flushKey(t, n, "a")
		}
		synctest.Wait()
		if waiting := n.db.Metrics().Table.PendingStatsCollectionCount; waiting != 0 {
			t.Errorf("%d tables wait for their statistics", waiting)
		}
	})
}

func TestDenseTombstonesAreLeftToTheEraser(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{})
		synctest.Wait()
		must.Succeed(t, n.db.Flush())
		flushKey(t, n, "500")
		must.Succeed(t, compactKey(t, n, "500"))

		for i := range 1000 {
			must.Succeed(t, n.db.Delete(fmt.Appendf(nil, "\xfe%03d", i), pebble.NoSync))
		}
		must.Succeed(t, n.db.Flush())
		time.Sleep(10 * retryAfter)
		synctest.Wait()

		if got := n.db.Metrics().Compact.TombstoneDensityCount; got != 0 {
			t.Errorf("the tombstones started %d compactions, want none", got)
		}
	})
}

func TestUnreadableTableIsRetriedAfterPauses(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		disk := vfs.NewMem()
		n := openTestNode(t, NodeOptions{FS: disk})
		synctest.Wait()
		must.Succeed(t, n.db.Flush())
		flushKey(t, n, "a")
		must.Succeed(t, compactKey(t, n, "a"))
		levels := must.Value(n.db.SSTables(pebble.WithKeyRangeFilter([]byte{0xfe}, []byte{0xff})))(t)
		table := levels[len(levels)-1][0].BackingSSTNum.String() + ".sst"
		must.Succeed(t, n.Close())

		// The table becomes readable after too many attempts, so that the test always ends.
		const tooMany = 100
		var attempts atomic.Int64
		failing := errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpOpen && strings.HasSuffix(op.Path, table) && attempts.Add(1) < tooMany {
				return &fs.PathError{Op: "open", Path: op.Path, Err: errorfs.ErrInjected}
			}
			return nil
		}))
		n = openTestNode(t, NodeOptions{FS: failing})
		time.Sleep(10 * retryAfter)
		synctest.Wait() // The node's own writes must not get into the next table.
		must.Succeed(t, n.db.Flush())

		flushKey(t, n, "z")
		if err := compactKey(t, n, "z"); err != nil {
			t.Errorf("a compaction of other tables: %v", err)
		}
		flushKey(t, n, "a")
		if compactKey(t, n, "a") == nil {
			t.Error("a compaction of the unreadable table has succeeded")
		}
		mustApply(t, n, "key", testVersion(1, nil))
		time.Sleep(10 * retryAfter)

		if got := attempts.Load(); got < 2 || got >= tooMany {
			t.Errorf("the table was opened %d times, want about once after each pause", got)
		}
	})
}

func TestFailedListingFreezesOnlyANodeThatIsNotRunning(t *testing.T) {
	for _, running := range []bool{false, true} {
		files := newFiles(vfs.NewMem(), "node", true)
		files.running.Store(running)
		_, err := files.List("absent")
		if (err != nil) != running || (files.failure() == nil) != running {
			t.Errorf("running %t: got the error %v, and the failure %v", running, err, files.failure())
		}
	}
}

func TestFailedMeasurementIsNoBackgroundError(t *testing.T) {
	files := newFiles(errorfs.Wrap(vfs.NewMem(), errorfs.ErrInjected), "node", true)
	if _, err := files.GetDiskUsage("node"); !errors.Is(err, vfs.ErrUnsupported) {
		t.Errorf("got the error %v, want one that Pebble ignores", err)
	}
}

package pebble

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

// meteredDisk records the highest size that the tables have had before a file was removed.
type meteredDisk struct {
	*vfs.MemFS
	mu   sync.Mutex
	peak int64
}

func (d *meteredDisk) Remove(name string) error {
	d.measure(false)
	return d.MemFS.Remove(name)
}

func (d *meteredDisk) measure(reset bool) (size, peak int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	names, _ := d.List("/")
	for _, name := range names {
		if info, err := d.Stat(name); err == nil && strings.HasSuffix(name, ".sst") {
			size += info.Size()
		}
	}
	if reset || size > d.peak {
		d.peak = size
	}
	return size, d.peak
}

func TestFullDiskFreesASmallShareWithinItsReserve(t *testing.T) {
	tier.Long(t)
	virtualtime.Test(t, func(t *testing.T) {
		const keys, reserve = 2000, 64 * mib
		disk := &meteredDisk{MemFS: testDisk(900 * mib)}
		n := openTestNode(t, NodeOptions{Dir: "/", FS: disk, MinFreeBytes: reserve})
		random := rand.NewChaCha8([32]byte{})
		for i := range keys {
			value := make([]byte, mib/16)
			_, _ = random.Read(value)
			mustApply(t, n, fmt.Sprint(i), testVersion(1, value))
		}
		if err := n.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		before, _ := disk.measure(true)
		setFree(disk.MemFS, reserve-mib)
		backup := n.db.NewSnapshot()
		for i := range keys / 10 {
			mustApply(t, n, fmt.Sprint(i), deletion(2))
		}
		time.Sleep(3 * eraseEvery)
		backup.Close()
		time.Sleep(3 * eraseEvery)
		if after, peak := disk.measure(false); after > before-12*mib || peak > before+reserve {
			t.Errorf("the tables had %d MiB, then up to %d, and now %d", before/mib, peak/mib, after/mib)
		}
	})
}

// A large commit and a manual compaction both replace the log under a mutex of Pebble. If the compaction waited for
// that mutex while the disk hangs, virtual time would stop, and so would this test.
func TestReclaimOnHangingDisk(t *testing.T) {
	for name, tc := range map[string]struct {
		file                 string
		largeCommit, commits bool
	}{
		"a commit replaces the log":     {file: ".log", largeCommit: true},
		"the compaction writes a table": {file: ".sst", commits: true},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				disk := testDisk(900 * mib)
				hang := newHang()
				hang.suffix = tc.file
				n := openTestNode(t, NodeOptions{FS: errorfs.Wrap(disk, hang), MemoryBytes: MinMemoryBytes})
				mustApply(t, n, "small", testVersion(1, nil))
				synctest.Wait() // The node's first checkpoint must not be the commit that hangs.
				hang.armed.Store(true)
				if tc.largeCommit {
					go apply(n, "large", testVersion(1, make([]byte, mib)))
					<-hang.reached
				}
				setFree(disk, mib) // A full disk gets no periodic commits.
				n.space.Deleted.Store(100 * mib)
				time.Sleep(2 * eraseEvery)
				<-hang.reached

				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				raise := coord.LowWaterMarksRequest{Raise: []coord.LowWaterMark{{Timestamp: 1}}}
				_, err := coord.Ask(ctx, n, coord.Header{}, raise)
				if (err == nil) != tc.commits {
					t.Errorf("a commit during the hang: got error %v, want success %t", err, tc.commits)
				}
				close(hang.release)
				time.Sleep(eraseEvery)
				if left := n.space.Deleted.Load(); left != 0 {
					t.Errorf("%d deleted bytes were not reclaimed after the hang", left)
				}
			})
		})
	}
}

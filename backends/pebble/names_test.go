package pebble

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/backends/pebble/internal/jobs"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/ring"
)

// byName returns a listing of the keyspace "t".
func byName() coord.ListRequest {
	return coord.ListRequest{
		Keyspace: "t", Order: coord.ByName, Limit: coord.MaxScanPage,
	}
}

func nameEntries(t *testing.T, n *Node) (entries int) {
	t.Helper()
	if err := layout.Each(n.db, layout.Name, func(_, _ []byte) error { entries++; return nil }); err != nil {
		t.Fatal(err)
	}
	return entries
}

// wantNames checks that the index has exactly the records of the keyspace "t".
func wantNames(t *testing.T, n *Node, count int) {
	t.Helper()
	want, _ := listToEnd(t, n, coord.ListRequest{Span: ring.Everything(), Keyspace: "t", Limit: coord.MaxScanPage})
	slices.SortFunc(want, coord.ByName.Compare)
	got, _ := listToEnd(t, n, byName())
	if !slices.Equal(got, want) || len(got) != count || nameEntries(t, n) != count {
		t.Fatalf("%d entries list %d of %d records, want %d", nameEntries(t, n), len(got), len(want), count)
	}
}

func TestMalformedEntryFailsAListingUntilItsKeyChanges(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	mustApply(t, n, "k", testVersion(1, nil))
	storeRaw(t, n, []byte("nt\x00k"), []byte("mark"))
	_, err := ask(t, n, byName())
	if !errors.Is(err, coord.ErrCorrupt) || strings.Contains(err.Error(), `"k"`) {
		t.Errorf("got error %v, want one that does not name the key", err)
	}

	mustApply(t, n, "k", deletion(2))
	wantNames(t, n, 1)
	do(n, &coord.Call{Kind: coord.CallDrop, Keyspace: "t", Key: "k", Version: deletion(2)})
	wantNames(t, n, 0)
}

// A full disk makes the node pause its build, so the test can take single steps until virtual time passes.
func TestNameIndexIsBuiltInSteps(t *testing.T) {
	const keys, reserve = 2500, 1 << 30
	for _, cleared := range []bool{false, true} {
		virtualtime.Test(t, func(t *testing.T) {
			var warnings atomic.Int64
			disk := vfs.NewCrashableMem()
			opts := NodeOptions{FS: disk, Sync: true, MinFreeBytes: reserve, Warn: func(message string) {
				if strings.Contains(message, "build indexes") {
					warnings.Add(1)
				}
			}}
			n := openTestNode(t, opts)
			setFree := func(bytes uint64) {
				disk.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: bytes})
				if err := n.space.Measure(); err != nil {
					t.Fatal(err)
				}
			}
			wantIncomplete := func(when string) {
				t.Helper()
				page, err := ask(t, n, byName())
				if !errors.Is(err, coord.ErrIndexIncomplete) || n.Stats().IndexedByName {
					t.Fatalf("%s: %d items, error %v", when, len(page.Items), err)
				}
				synctest.Wait()
			}
			step := func() {
				err := n.tasks.run(t.Context(), 0, func(cs *criticalSection) error {
					_, err := n.indexer.step(cs)
					return err
				})
				if err != nil {
					t.Fatal(err)
				}
			}
			all := fillKeyspace(t, n, "t", keys)
			later := slices.Concat(all[:10], all[keys-10:])
			mutate(t, n, coord.CallDrop, later)
			setFree(reserve / 2)
			cutOut(t, n, []byte{layout.Name}, []byte{layout.Name + 1})
			wantIncomplete("on a full disk")
			if nameEntries(t, n) != 0 || warnings.Load() != 1 {
				t.Fatalf("on a full disk: %d entries and %d warnings", nameEntries(t, n), warnings.Load())
			}

			setFree(2 * reserve)
			step()
			// Keys come and go before and behind the place that the build has reached.
			mutate(t, n, coord.CallApply, later)
			mutate(t, n, coord.CallDrop, slices.Concat(all[10:15], all[keys-15:keys-10]))
			wantIncomplete("after one step")

			disk = disk.CrashClone(vfs.CrashCloneCfg{})
			disk.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: reserve / 2})
			opts.FS = disk
			n = openTestNode(t, opts)
			wantIncomplete("after a power loss")
			setFree(2 * reserve)
			before := nameEntries(t, n)
			step()
			if nameEntries(t, n) < before+keys/3 {
				t.Errorf("the build was not resumed: a step led from %d to %d entries", before, nameEntries(t, n))
			}
			want := keys - 10
			if cleared {
				if _, err := ask(t, n, coord.ClearRequest{Below: 1, UUID: "new"}); err != nil {
					t.Fatal(err)
				}
				want = len(fillKeyspace(t, n, "t", 20))
			}
			time.Sleep(jobs.RetryAfter + time.Second)
			wantNames(t, n, want)
		})
	}
}

// interruption is a context that calls a function whenever a scan checks whether the context has ended.
type interruption struct {
	context.Context
	do func()
}

func (i interruption) Err() error {
	i.do()
	return nil
}

func TestScanByNameFailsIfAKeyMovesAway(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	last := slices.MaxFunc(fillKeyspace(t, n, "t", checkEvery+10), coord.ByName.Compare)
	page, err := coord.Ask(interruption{t.Context(), func() {
		do(n, &coord.Call{
			Kind: coord.CallDrop, Epoch: coord.OldestClusterVersion.FirstEpoch() + 1,
			Keyspace: "t", Key: last.Key, Version: testVersion(1, nil),
		})
	}}, n, coord.Header{Epoch: coord.OldestClusterVersion.FirstEpoch()}, byName())
	if !errors.As(err, new(*coord.StaleRingError)) {
		t.Errorf("got %d keys and error %v, want a stale ring", len(page.Items), err)
	}
}

// The work for a page is limited, so a single page shows that the other keys were not visited.
func TestWorkOfAScanByName(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	fillKeyspace(t, n, "t", maxScanVisits+1000)
	mustApply(t, n, "a", testVersion(1, nil))
	mustApply(t, n, "z", testVersion(1, nil))
	for _, order := range []coord.Order{coord.ByName, coord.ByNameReversed} {
		for _, req := range []coord.ListRequest{
			{Skip: []string{"k"}}, {Prefix: "k999", End: "k9991"}, {Start: "k9999"}, {End: "k1"},
		} {
			req.Keyspace = "t"
			req.Order = order
			req.Limit = 10
			if found, pages := listToEnd(t, n, req); len(found) != 2 || pages != 1 {
				t.Errorf("%+v: %d keys in %d pages, want 2 in 1", req, len(found), pages)
			}
		}
	}
}

func TestScanWaitsOnlyForItsOwnersSlots(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	impatient, cancel := context.WithCancel(t.Context())
	cancel()
	for n.calls.scans.Acquire(impatient, "busy") == nil {
		defer n.calls.scans.Release("busy")
	}

	for _, c := range []struct {
		keyspace         string
		forClient, waits bool
	}{
		{keyspace: "busy", forClient: true, waits: true},
		{keyspace: "neighbour", forClient: true},
		{keyspace: "busy"},
	} {
		// A scan of an empty keyspace notices the cancellation only if it has to wait.
		req := coord.ListRequest{Keyspace: c.keyspace, ForClient: c.forClient, Order: coord.ByName, Limit: 1}
		if _, err := coord.Ask(impatient, n, coord.Header{}, req); (err != nil) != c.waits {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

package engine_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ring"
)

// faultyHints is a store that can fail, or delay the next group.
type faultyHints struct {
	store   coord.Hints
	failing atomic.Bool
	stall   atomic.Bool
	stalled atomic.Bool
	failed  atomic.Int64
	lists   atomic.Int64

	cleaning func(node string, ranges []uint16) // called before MarkClean, if set
}

var _ coord.Hints = (*faultyHints)(nil)

func (f *faultyHints) fail() error {
	if !f.failing.Load() {
		return nil
	}
	f.failed.Add(1)
	return fmt.Errorf("%w: planted", coord.ErrMetadataUnavailable)
}

func (f *faultyHints) PutHints(ctx context.Context, coordinator string, hints []coord.Hint) error {
	if f.stall.CompareAndSwap(true, false) {
		f.stalled.Store(true)
		<-ctx.Done()
		return fmt.Errorf("%w: %w", coord.ErrMetadataUnavailable, ctx.Err())
	}
	if err := f.fail(); err != nil {
		return err
	}
	return f.store.PutHints(ctx, coordinator, hints)
}

func (f *faultyHints) Hints(ctx context.Context, node, coordinator string, orphanedBefore time.Time, after *coord.Position, limit int, maxBytes int64) ([]coord.Hint, error) {
	f.lists.Add(1)
	if err := f.fail(); err != nil {
		return nil, err
	}
	return f.store.Hints(ctx, node, coordinator, orphanedBefore, after, limit, maxBytes)
}

func (f *faultyHints) DropHints(ctx context.Context, hints []coord.Hint) error {
	if err := f.fail(); err != nil {
		return err
	}
	return f.store.DropHints(ctx, hints)
}

func (f *faultyHints) ExpireHints(ctx context.Context, before time.Time, limit int) (int, error) {
	if err := f.fail(); err != nil {
		return 0, err
	}
	return f.store.ExpireHints(ctx, before, limit)
}

func (f *faultyHints) MarkDirty(ctx context.Context, node string, ranges []uint16) error {
	if err := f.fail(); err != nil {
		return err
	}
	return f.store.MarkDirty(ctx, node, ranges)
}

func (f *faultyHints) DirtyRanges(ctx context.Context, node string) ([]uint16, error) {
	if err := f.fail(); err != nil {
		return nil, err
	}
	return f.store.DirtyRanges(ctx, node)
}

func (f *faultyHints) MarkClean(ctx context.Context, node string, ranges []uint16) error {
	if err := f.fail(); err != nil {
		return err
	}
	if f.cleaning != nil {
		f.cleaning(node, ranges)
	}
	return f.store.MarkClean(ctx, node, ranges)
}

func (f *faultyHints) Backlogs(ctx context.Context) ([]coord.HintBacklog, error) {
	if err := f.fail(); err != nil {
		return nil, err
	}
	return f.store.Backlogs(ctx)
}

func TestHintsWaitForTheirStore(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		store := &faultyHints{store: c.Metadata}
		var reported atomic.Int64
		e := startHinted(c, func(o *engine.Options) {
			o.Hints = store
			o.Events.Background = func(_ string, err error) {
				if errors.Is(err, coord.ErrMetadataUnavailable) {
					reported.Add(1)
				}
			}
		})
		store.failing.Store(true)
		c.Node("n2").SetReach(cluster.Rejected)
		started := time.Now()
		const keys = 30
		for i := range keys {
			put(t, e, fmt.Sprint(i), "v", coord.Quorum)
		}
		eventually(t, "several attempts, and reports of them", func() bool { return store.failed.Load() > 3 && reported.Load() > 1 })
		if d := backlogOf(t, e, "n2"); d.Hints != keys || d.Bytes == 0 || d.Oldest.Before(started) {
			t.Errorf("while the store is down the node has the backlog %+v, want %d hints", d, keys)
		}
		if n := len(storedHints(t, c, "n2")); n != 0 {
			t.Errorf("%d hints are stored", n)
		}
		put(t, e, "0", "newer", coord.Quorum)
		if d := backlogOf(t, e, "n2"); d.Hints != keys {
			t.Errorf("after a newer version of a key the node has %d hints, want %d", d.Hints, keys)
		}
		store.failing.Store(false)
		eventually(t, "the hints stored", func() bool { return len(storedHints(t, c, "n2")) == keys })
		c.Node("n2").SetReach(cluster.Up)
		awaitNoBacklog(t, c, e)
		for i := range keys {
			if h := held(t, c.Node("n2"), fmt.Sprint(i)); !h.Exists() {
				t.Errorf("the node lacks key %d", i)
			}
		}
	})
}

// The store fails during a replay. Hints may be sent twice, but are never
// lost.
func TestReplayContinuesAfterItsStoreFailed(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		away := makeFaulty(c.Node("n2"))
		store := &faultyHints{store: c.Metadata}
		e := startHinted(c, func(o *engine.Options) { o.Hints = store })
		c.Node("n2").SetReach(cluster.Rejected)
		const keys = 40
		for i := range keys {
			put(t, e, fmt.Sprint(i), "v", coord.Quorum)
		}
		eventually(t, "the hints stored", func() bool { return len(storedHints(t, c, "n2")) == keys })
		away.delay.Store(int64(5 * time.Millisecond))
		c.Node("n2").SetReach(cluster.Up)
		eventually(t, "a replay in progress", func() bool { return away.total.Load() > 3 })
		store.failing.Store(true)
		eventually(t, "a failure", func() bool { return store.failed.Load() > 0 })
		store.failing.Store(false)
		awaitNoBacklog(t, c, e)
		for i := range keys {
			if h := held(t, c.Node("n2"), fmt.Sprint(i)); !h.Exists() {
				t.Errorf("the node lacks key %d", i)
			}
		}
	})
}

func TestOrphanedHints(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		first := startHinted(c, nil)
		store := &faultyHints{store: c.Metadata}
		second := startHinted(c, func(o *engine.Options) { o.Hints = store })
		c.Node("n2").SetReach(cluster.Rejected)
		const keys = 20
		for i := range keys {
			put(t, first, fmt.Sprint(i), "v", coord.Quorum)
		}
		if err := first.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if n := len(storedHints(t, c, "n2")); n != keys {
			t.Errorf("a coordinator that has closed left %d hints, want %d", n, keys)
		}
		// The other coordinator sees them, but leaves them to their writer for a
		// while.
		eventually(t, "the backlog in the other's Status", func() bool { return backlogOf(t, second, "n2").Hints == keys })
		c.Node("n2").SetReach(cluster.Up)
		polls := store.lists.Load()
		eventually(t, "two polls for hints to replay", func() bool { return store.lists.Load() >= polls+2 })
		if n := len(storedHints(t, c, "n2")); n != keys {
			t.Errorf("of %d hints that another coordinator wrote just now, %d are left", keys, n)
		}
		c.SetSkew(40 * time.Second)
		awaitNoBacklog(t, c, second)
		for i := range keys {
			if h := held(t, c.Node("n2"), fmt.Sprint(i)); !h.Exists() {
				t.Errorf("the node lacks key %d", i)
			}
		}
	})
}

func TestCloseStoresHints(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		store := &faultyHints{store: c.Metadata}
		e := startHinted(c, func(o *engine.Options) { o.Hints = store })
		store.stall.Store(true)
		c.Node("n2").SetReach(cluster.Rejected)
		const keys = 20
		for i := range keys {
			put(t, e, fmt.Sprint(i), "v", coord.Quorum)
		}
		eventually(t, "a group that the store does not take", store.stalled.Load)
		if n := len(storedHints(t, c, "n2")); n != 0 {
			t.Fatalf("%d hints are stored before Close", n)
		}
		if err := e.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if n := len(storedHints(t, c, "n2")); n != keys {
			t.Errorf("Close left %d hints, want %d", n, keys)
		}
		// The coordinator's next incarnation continues with them, or another
		// coordinator after a while.
		c.Node("n2").SetReach(cluster.Up)
		next := startHinted(c, nil)
		c.SetSkew(40 * time.Second)
		awaitNoBacklog(t, c, next)
		for i := range keys {
			if h := held(t, c.Node("n2"), fmt.Sprint(i)); !h.Exists() {
				t.Errorf("the node lacks key %d", i)
			}
		}
	})
}

// A range is dirty until it was compared with the node, which may fail to
// respond.
func TestRangeIsDirtyUntilCompared(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		away := c.Node("n2")
		var calls atomic.Int64
		store := away.Store()
		away.Intercept(checksummer{store, func(ctx context.Context, r coord.ChecksumRequest) ([]coord.SpanChecksums, error) {
			if calls.Add(1) == 1 {
				return nil, fmt.Errorf("%w: planted", coord.ErrReplicaUnavailable)
			}
			return store.Checksums(ctx, r)
		}})
		hints := &faultyHints{store: c.Metadata}
		const keys = 20
		var cleaned atomic.Int64
		hints.cleaning = func(node string, ranges []uint16) {
			for i := range keys {
				key := fmt.Sprint(i)
				if !slices.Contains(ranges, coord.RangeOf(ring.KeyToken(cluster.Tenant, key))) {
					continue
				}
				cleaned.Add(1)
				if h := held(t, away, key); !h.Exists() {
					t.Errorf("the range of %q is marked clean for %s, which lacks it", key, node)
				}
			}
		}
		e := start(c, func(o *engine.Options) { o.Hints, o.HintLifetime = hints, time.Millisecond })
		away.SetReach(cluster.Rejected)
		for i := range keys {
			put(t, e, fmt.Sprint(i), "v", coord.Quorum)
		}
		eventually(t, "dirty ranges instead of hints", func() bool {
			d := backlogOf(t, e, "n2")
			return d.Hints == 0 && d.DirtyRanges > 0
		})
		away.SetReach(cluster.Up)
		awaitNoBacklog(t, c, e)
		if cleaned.Load() == 0 {
			t.Error("no range was marked clean")
		}
	})
}

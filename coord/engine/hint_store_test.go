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

	settling func(node string, ranges []uint16) // called before Settle, if set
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
	if f.settling != nil {
		f.settling(node, ranges)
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
	t.Parallel()
	cluster := newCluster(t, 3)
	store := &faultyHints{store: cluster.metadata}
	var reported atomic.Int64
	c := cluster.startHinted(t, "c1", func(o *engine.Options) {
		o.Hints = store
		o.Events.Background = func(_ string, err error) {
			if errors.Is(err, coord.ErrMetadataUnavailable) {
				reported.Add(1)
			}
		}
	})
	store.failing.Store(true)
	cluster.nodes["storage-2"].cut()
	started := time.Now()
	const keys = 30
	for i := range keys {
		put(t, c, fmt.Sprint(i), "v", coord.Quorum)
	}
	eventually(t, "several attempts, and reports of them", func() bool { return store.failed.Load() > 3 && reported.Load() > 1 })
	if d := debtOf(t, c, "storage-2"); d.Hints != keys || d.Bytes == 0 || d.Oldest.Before(started) {
		t.Errorf("while the store is down the node is owed %+v, want %d hints", d, keys)
	}
	if n := len(cluster.stored(t, "storage-2")); n != 0 {
		t.Errorf("%d hints are stored", n)
	}
	put(t, c, "0", "newer", coord.Quorum)
	if d := debtOf(t, c, "storage-2"); d.Hints != keys {
		t.Errorf("after a newer version of a key the node is owed %d hints, want %d", d.Hints, keys)
	}
	store.failing.Store(false)
	eventually(t, "the hints stored", func() bool { return len(cluster.stored(t, "storage-2")) == keys })
	cluster.nodes["storage-2"].mend()
	cluster.paid(t, c)
	for i := range keys {
		if h := held(t, cluster.nodes["storage-2"], fmt.Sprint(i)); !h.Exists() {
			t.Errorf("the node lacks key %d", i)
		}
	}
}

// The store fails during a replay. Hints may be sent twice, but are never
// lost.
func TestReplayGoesOnAfterItsStoreFailed(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 3)
	faults := cluster.makeFaulty()
	store := &faultyHints{store: cluster.metadata}
	c := cluster.startHinted(t, "c1", func(o *engine.Options) { o.Hints = store })
	cluster.nodes["storage-2"].cut()
	const keys = 40
	for i := range keys {
		put(t, c, fmt.Sprint(i), "v", coord.Quorum)
	}
	eventually(t, "the hints stored", func() bool { return len(cluster.stored(t, "storage-2")) == keys })
	faults["storage-2"].delay.Store(int64(5 * time.Millisecond))
	cluster.nodes["storage-2"].mend()
	eventually(t, "a replay in progress", func() bool { return faults["storage-2"].total.Load() > 3 })
	store.failing.Store(true)
	eventually(t, "a failure", func() bool { return store.failed.Load() > 0 })
	store.failing.Store(false)
	cluster.paid(t, c)
	for i := range keys {
		if h := held(t, cluster.nodes["storage-2"], fmt.Sprint(i)); !h.Exists() {
			t.Errorf("the node lacks key %d", i)
		}
	}
}

func TestOrphanedHints(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 3)
	first := cluster.startHinted(t, "c1", nil)
	store := &faultyHints{store: cluster.metadata}
	second := cluster.startHinted(t, "c2", func(o *engine.Options) { o.Hints = store })
	cluster.nodes["storage-2"].cut()
	const keys = 20
	for i := range keys {
		put(t, first, fmt.Sprint(i), "v", coord.Quorum)
	}
	if err := first.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if n := len(cluster.stored(t, "storage-2")); n != keys {
		t.Errorf("a coordinator that has closed left %d hints, want %d", n, keys)
	}
	// The other coordinator sees them, but leaves them to their writer for a
	// while.
	eventually(t, "the debt in the other's Status", func() bool { return debtOf(t, second, "storage-2").Hints == keys })
	cluster.nodes["storage-2"].mend()
	looks := store.lists.Load()
	eventually(t, "two looks for hints to replay", func() bool { return store.lists.Load() >= looks+2 })
	if n := len(cluster.stored(t, "storage-2")); n != keys {
		t.Errorf("of %d hints that another coordinator wrote just now, %d are left", keys, n)
	}
	cluster.ahead.Store(int64(40 * time.Second))
	cluster.paid(t, second)
	for i := range keys {
		if h := held(t, cluster.nodes["storage-2"], fmt.Sprint(i)); !h.Exists() {
			t.Errorf("the node lacks key %d", i)
		}
	}
}

func TestCloseStoresHints(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 3)
	store := &faultyHints{store: cluster.metadata}
	c := cluster.startHinted(t, "c1", func(o *engine.Options) { o.Hints = store })
	store.stall.Store(true)
	cluster.nodes["storage-2"].cut()
	const keys = 20
	for i := range keys {
		put(t, c, fmt.Sprint(i), "v", coord.Quorum)
	}
	eventually(t, "a group that the store does not take", store.stalled.Load)
	if n := len(cluster.stored(t, "storage-2")); n != 0 {
		t.Fatalf("%d hints are stored before Close", n)
	}
	if err := c.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if n := len(cluster.stored(t, "storage-2")); n != keys {
		t.Errorf("Close left %d hints, want %d", n, keys)
	}
	// The coordinator's next incarnation continues with them, or another
	// coordinator after a while.
	cluster.nodes["storage-2"].mend()
	cluster.ahead.Store(int64(40 * time.Second))
	next := cluster.startHinted(t, "c2", nil)
	cluster.paid(t, next)
	for i := range keys {
		if h := held(t, cluster.nodes["storage-2"], fmt.Sprint(i)); !h.Exists() {
			t.Errorf("the node lacks key %d", i)
		}
	}
}

// A range is owed until it was compared with the node, which may fail to
// response.
func TestOwedUntilCompared(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 3)
	away := cluster.nodes["storage-2"]
	var refused atomic.Int64
	away.sums = func(ctx context.Context, r coord.ChecksumRequest) ([]coord.SpanChecksums, error) {
		if refused.Add(1) == 1 {
			return nil, fmt.Errorf("%w: planted", coord.ErrReplicaUnavailable)
		}
		return away.Replica.Checksums(ctx, r)
	}
	away.cut()
	hints := &faultyHints{store: cluster.metadata}
	const keys = 20
	var settled atomic.Int64
	hints.settling = func(node string, ranges []uint16) {
		for i := range keys {
			key := fmt.Sprint(i)
			if !slices.Contains(ranges, coord.RangeOf(ring.KeyToken("shop", key))) {
				continue
			}
			settled.Add(1)
			if h := held(t, away, key); !h.Exists() {
				t.Errorf("the range of %q is settled with %s, which lacks it", key, node)
			}
		}
	}
	c := cluster.start(t, "c1", func(o *engine.Options) { o.Hints, o.HintLifetime = hints, time.Millisecond })
	for i := range keys {
		put(t, c, fmt.Sprint(i), "v", coord.Quorum)
	}
	eventually(t, "ranges owed for hints", func() bool {
		d := debtOf(t, c, "storage-2")
		return d.Hints == 0 && d.DirtyRanges > 0
	})
	away.mend()
	cluster.paid(t, c)
	if settled.Load() == 0 {
		t.Error("nothing was settled")
	}
}

package engine_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// observedStore calls cleaning before ranges are marked clean.
type observedStore struct {
	coord.BacklogStore
	cleaning func(node string, ranges []uint16)
}

func (s *observedStore) MarkClean(ctx context.Context, node string, ranges []uint16) error {
	s.cleaning(node, ranges)
	return s.BacklogStore.MarkClean(ctx, node, ranges)
}

func TestHandoff_DirtyRangesReachTheStore(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := startHinted(c, nil)
		route := c.Coordinators[0].Metadata
		ranges := []uint16{coord.RangeOf(plainToken(cluster.Tenant, "k"))}
		stored := func() bool {
			dirty, err := c.Metadata.DirtyRanges(t.Context(), "n2")
			return err == nil && slices.Equal(dirty, ranges)
		}
		c.Node("n2").SetReach(cluster.Rejected)
		route.Set(cluster.Silent)
		put(t, e, "k", "v", coord.Quorum)
		time.Sleep(20 * time.Second)
		route.Set(cluster.Up)
		must.Eventually(t, "the range is stored after an outage", stored)

		// A repair that began before the write may have marked the range as clean.
		time.Sleep(time.Second)
		c.Must(c.Metadata.MarkClean(t.Context(), "n2", ranges))
		c.Coordinators[0].Shutdown()
		if !stored() {
			t.Error("the hint that was left at the shutdown has not become a dirty range")
		}
	})
}

// A range is dirty until it was compared with the node, which may fail to
// respond.
func TestHandoff_RangeIsDirtyUntilCompared(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		away := c.Node("n2")
		var calls atomic.Int64
		store := away.Store()
		checksums := func(ctx context.Context, h coord.Header, r coord.ChecksumRequest) ([]coord.SpanChecksums, error) {
			if calls.Add(1) == 1 {
				return nil, fmt.Errorf("%w: planted", coord.ErrReplicaUnavailable)
			}
			return coord.Ask(ctx, store, h, r)
		}
		away.Intercept(cluster.Override(store, checksums))
		hints := &observedStore{BacklogStore: c.Metadata}
		const keys = 20
		var cleaned atomic.Int64
		hints.cleaning = func(node string, ranges []uint16) {
			for i := range keys {
				key := fmt.Sprint(i)
				if !slices.Contains(ranges, coord.RangeOf(plainToken(cluster.Tenant, key))) {
					continue
				}
				cleaned.Add(1)
				if h := held(t, away, key); !h.Exists() {
					t.Errorf("the range of %q is marked clean for %s, which lacks it", key, node)
				}
			}
		}
		e := start(c, func(o *engine.Options) {
			o.Hints = hints
			o.HintLifetime = time.Millisecond
		})
		away.SetReach(cluster.Rejected)
		for i := range keys {
			put(t, e, fmt.Sprint(i), "v", coord.Quorum)
		}
		must.Eventually(t, "dirty ranges instead of hints", func() bool {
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

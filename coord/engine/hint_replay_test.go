package engine_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

func TestTwoCoordinatorsReplay(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 3)
	engines := []*engine.Coordinator{cluster.startHinted(t, "c1", nil), cluster.startHinted(t, "c2", nil)}
	cluster.nodes["storage-2"].cut()
	for i := range 40 {
		put(t, engines[i%2], fmt.Sprint(i), "v", coord.Quorum)
		put(t, engines[i%2], "shared", fmt.Sprint(i), coord.Quorum)
	}
	for _, e := range engines {
		eventually(t, "the debt in the Status of both", func() bool { return debtOf(t, e, "storage-2").Hints == 41 })
	}
	cluster.nodes["storage-2"].mend()
	cluster.paid(t, engines...)
	for i := range 40 {
		if h := held(t, cluster.nodes["storage-2"], fmt.Sprint(i)); !h.Exists() {
			t.Errorf("the node lacks key %d", i)
		}
	}
	a, b := held(t, cluster.nodes["storage-1"], "shared"), held(t, cluster.nodes["storage-2"], "shared")
	if a.Compare(&b) != 0 {
		t.Errorf("the shared key is %v on one node and %v on the one that was away", &a, &b)
	}
}

// A node that has given up a range gets no hints for it, whether it still
// exists or not. The new owners get them.
func TestHintsFollowTheirRange(t *testing.T) {
	t.Parallel()
	for _, leaves := range []bool{false, true} {
		t.Run(fmt.Sprint("removed ", leaves), func(t *testing.T) {
			t.Parallel()
			cluster := newCluster(t, 4)
			c := cluster.startHinted(t, "c1", nil)
			away := cluster.nodes["storage-2"]
			away.cut()
			const keys = 40
			for i := range keys {
				put(t, c, fmt.Sprint(i), "v", coord.Quorum)
			}
			owed := debtOf(t, c, "storage-2").Hints
			if owed == 0 || owed == keys {
				t.Fatalf("the node missed %d of %d keys, want some", owed, keys)
			}
			eventually(t, "the hints stored", func() bool { return int64(len(cluster.stored(t, "storage-2"))) == owed })
			cluster.reshape(t, func(topology *coord.Topology) {
				if leaves {
					topology.Nodes = slices.Delete(topology.Nodes, 1, 2)
				} else {
					topology.Nodes[1].Status = coord.NodeInactive
				}
			})
			if err := c.Refresh(t.Context()); err != nil {
				t.Fatal(err)
			}
			if !leaves {
				away.mend()
			}
			hinted := cluster.stored(t, "storage-2")
			cluster.paid(t, c)
			for key := range hinted {
				for _, owner := range []string{"storage-1", "storage-3", "storage-4"} {
					if h := held(t, cluster.nodes[owner], key); !h.Exists() {
						t.Errorf("%s is an owner of %s now and lacks it", owner, key)
					}
				}
				if h := held(t, away, key); h.Exists() {
					t.Errorf("a node that is no owner got %s", key)
				}
			}
		})
	}
}

// reshape changes the topology at once, without a migration.
func (c *cluster) reshape(t *testing.T, change func(*coord.Topology)) {
	t.Helper()
	topology, err := c.metadata.Topology(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	change(&topology)
	topology.Version++
	topology.Epoch++
	if err := c.metadata.SetTopology(t.Context(), coord.TopologyStep{Next: topology}); err != nil {
		t.Fatal(err)
	}
}

func TestHintsWaitForAnOwner(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 3)
	var failures atomic.Int64
	c := cluster.startHinted(t, "c1", func(o *engine.Options) {
		o.Events.Background = func(what string, _ error) {
			if strings.HasPrefix(what, "replay hints") {
				failures.Add(1)
			}
		}
	})
	cluster.nodes["storage-2"].cut()
	put(t, c, "k", "v", coord.Quorum)
	eventually(t, "the hint stored", func() bool { return len(cluster.stored(t, "storage-2")) == 1 })
	var nodes []coord.StorageNode
	cluster.reshape(t, func(topology *coord.Topology) { nodes, topology.Nodes = topology.Nodes, nil })
	if err := c.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "a replay with nobody to replay to", func() bool { return failures.Load() > 0 })
	cluster.nodes["storage-2"].mend()
	if n := len(cluster.stored(t, "storage-2")); n != 1 {
		t.Errorf("while no node owns its key %d hints are left, want 1", n)
	}
	cluster.reshape(t, func(topology *coord.Topology) { topology.Nodes = nodes })
	if err := c.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	cluster.paid(t, c)
	if h := held(t, cluster.nodes["storage-2"], "k"); !h.Exists() {
		t.Error("the node lacks the key")
	}
}

// Hints that expire after they were read are not sent.
func TestHintsExpireWhileReplayed(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 3)
	away := cluster.makeFaulty()["storage-2"]
	c := cluster.startHinted(t, "c1", nil)
	cluster.nodes["storage-2"].cut()
	const keys = 10
	for i := range keys {
		put(t, c, fmt.Sprint(i), "v", coord.Quorum)
	}
	eventually(t, "the hints stored", func() bool { return len(cluster.stored(t, "storage-2")) == keys })
	away.delay.Store(int64(200 * time.Millisecond))
	cluster.nodes["storage-2"].mend()
	eventually(t, "a replay in progress", func() bool { return away.total.Load() > 0 })
	cluster.ahead.Store(int64(coord.DefaultHintLifetime))
	sent := away.total.Load()
	eventually(t, "ranges owed for hints", func() bool {
		d := debtOf(t, c, "storage-2")
		return d.Hints == 0 && d.DirtyRanges > 0
	})
	eventually(t, "the end of what was sent", func() bool { return away.out.Load() == 0 })
	if late := away.total.Load() - sent; late > 1 || sent >= keys-1 {
		t.Errorf("%d of %d hints were sent, then their lifetime passed, and %d more were sent", sent, keys, late)
	}
}

// A slow node gets one hint at a time. A fast one gets more, up to a limit.
func TestReplayWindow(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 3)
	away := cluster.makeFaulty()["storage-2"]
	c := cluster.startHinted(t, "c1", nil)
	cluster.nodes["storage-2"].cut()
	const keys = 150
	for i := range keys {
		put(t, c, fmt.Sprint(i), "v", coord.One)
	}
	eventually(t, "the hints stored", func() bool { return len(cluster.stored(t, "storage-2")) == keys })
	const slow = 100 * time.Millisecond
	away.delay.Store(int64(slow))
	cluster.nodes["storage-2"].mend()
	eventually(t, "a few hints replayed", func() bool { return away.total.Load() >= 6 })
	if peak := away.peak.Load(); peak != 1 {
		t.Errorf("%d hints were out at once at a node that takes %v for each", peak, slow)
	}
	away.delay.Store(int64(time.Millisecond))
	cluster.paid(t, c)
	if peak := away.peak.Load(); peak < 4 || peak > 128 {
		t.Errorf("at most %d hints were out at once at a node that is quick, want 4 to 128", peak)
	}
}

// Hints are replayed to a recovered node while writes continue that another
// node misses.
func TestReplayBesideNewHints(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 3)
	c := cluster.startHinted(t, "c1", nil)
	cluster.nodes["storage-2"].cut()
	const keys = 30
	for i := range keys {
		put(t, c, fmt.Sprint(i), "v", coord.Quorum)
	}
	eventually(t, "the hints stored", func() bool { return len(cluster.stored(t, "storage-2")) == keys })
	cluster.nodes["storage-3"].cut()
	ctx, stop := context.WithCancel(t.Context())
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for i := 0; ctx.Err() == nil; i++ {
			_, err := c.Write(context.Background(), coord.WriteRequest{Tenant: "shop", Key: fmt.Sprint("new-", i), Level: coord.One})
			if err != nil {
				t.Error(err)
				return
			}
		}
	}()
	cluster.nodes["storage-2"].mend()
	eventually(t, "the first node's hints replayed", func() bool {
		stored := cluster.stored(t, "storage-2")
		for i := range keys {
			if _, left := stored[fmt.Sprint(i)]; left {
				return false
			}
		}
		return true
	})
	stop()
	<-stopped
}

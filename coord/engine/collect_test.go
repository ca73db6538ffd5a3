package engine_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/coord/internal/gc"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ring"
)

// withCollector runs a test on a cluster whose own collection is not due for an hour. The test gets a function that
// returns a new Collector with a grace period of a second.
func withCollector(t *testing.T, config cluster.Config, test func(*cluster.Cluster, func() *gc.Collector)) {
	config.Coordinators = 1
	config.Latency = time.Millisecond
	config.Options = func(o *engine.Options) { o.TombstoneGrace = 24 * time.Hour }
	cluster.Run(t, config, func(c *cluster.Cluster) {
		e := c.Engine()
		test(c, func() *gc.Collector {
			return gc.New(e.Cluster, c.Metadata, e.KV, e.Locks, gc.Options{TombstoneGrace: time.Second})
		})
	})
}

func statsOfCollector(k *gc.Collector) coord.MaintenanceStats {
	stats := coord.MaintenanceStats{Jobs: coord.JobProgress{}}
	k.FillStats(&stats)
	return stats
}

type appliedLock chan *coord.Call

func (a appliedLock) Done(call *coord.Call) { a <- call }

func TestGC_CollectEndsAbandonedLocks(t *testing.T) {
	withCollector(t, cluster.Config{}, func(c *cluster.Cluster, newCollector func() *gc.Collector) {
		c.Put("k", "v")
		c.Converge()
		item := c.Node("n1").Contents()[0]
		locked := coord.Version{Head: item.Head, Value: []byte("v")}
		locked.History = locked.Repeated()
		locked.Timestamp++
		locked.Lock = &coord.Lock{ID: coord.TransactionID{1}, Record: "gone/0", Since: 1}
		for _, n := range c.Nodes() {
			done := make(appliedLock, 1)
			n.Store().Do(&coord.Call{
				Kind: coord.CallApply, Intent: coord.IntentRepair, Version: locked, Caller: done,
				Token: item.Position.Token, Keyspace: item.Position.Keyspace, Key: "k",
			})
			c.Must((<-done).Err)
		}

		c.Must(newCollector().Collect(c.Context()))
		if c.Node("n1").Head("k").Lock != nil && c.Node("n2").Head("k").Lock != nil {
			c.Errorf("a majority still has the lock")
		}
	})
}

func TestGC_CollectPassesAFaultyNode(t *testing.T) {
	for name, fault := range map[string]func(*cluster.Node){
		"frozen disk": (*cluster.Node).StallDisk,
		"silent": func(n *cluster.Node) {
			hang := func(ctx context.Context, _ coord.Header, _ coord.GarbageRequest) (coord.ScanPage, error) {
				<-ctx.Done()
				return coord.ScanPage{}, ctx.Err()
			}
			n.Intercept(cluster.Override(n.Store(), hang))
		},
	} {
		config := cluster.Config{ReplicationFactor: 1, VirtualNodes: 50}
		withCollector(t, config, func(c *cluster.Cluster, newCollector func() *gc.Collector) {
			c.Fill("k", 150, "")
			time.Sleep(2 * time.Second)
			fault(c.Node("n3"))
			defer c.Heal()

			// This allows for a few timeouts, but not for one in each range.
			ctx, cancel := context.WithTimeout(c.Context(), 20*time.Second)
			defer cancel()
			err := newCollector().Collect(ctx)
			if left := len(c.Node("n1").Contents()) + len(c.Node("n2").Contents()); left != 0 || err == nil {
				c.Errorf("%s: the healthy nodes have %d tombstones, and the error is %v", name, left, err)
			}
		})
	}
}

func TestGC_CollectionContinuesAtItsCheckpoint(t *testing.T) {
	withCollector(t, cluster.Config{VirtualNodes: 12}, func(c *cluster.Cluster, newCollector func() *gc.Collector) {
		// Each range seems to have so many records that the rate limit makes the collection long.
		var first atomic.Pointer[ring.Token]
		n := c.Node("n1")
		findGarbage := func(_ context.Context, _ coord.Header, req coord.GarbageRequest) (coord.ScanPage, error) {
			first.CompareAndSwap(nil, &req.Span.First)
			return coord.ScanPage{Visited: 150_000}, nil
		}
		n.Intercept(cluster.Override(n.Store(), findGarbage))
		runUntil := func(what string, checkpoint bool) (progress float64) {
			ctx, stop := context.WithCancel(c.Context())
			var running sync.WaitGroup
			defer running.Wait()
			defer stop()
			k := newCollector()
			running.Go(func() { k.Run(ctx) })
			c.Until(what, func() bool {
				saved, err := c.Metadata.Checkpoint(ctx, "garbage-collection")
				return err == nil && (saved != nil) == checkpoint
			})
			return statsOfCollector(k).Jobs["garbage"]
		}

		if progress := runUntil("a checkpoint is stored", true); progress <= 0 || progress >= 1 {
			c.Errorf("the progress at the checkpoint is %v", progress)
		}
		time.Sleep(time.Second) // The last scan arrives.
		first.Store(nil)
		if progress := runUntil("the checkpoint is removed", false); progress != 1 || *first.Load() == 0 {
			c.Errorf("the next collection began at token %d, and has the progress %v", *first.Load(), progress)
		}
	})
}

package cluster_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/ring"
)

// wholeTenant makes all keys one partition, which only the test repairs.
var wholeTenant = cluster.Config{
	Coordinators: 1, PartitionBy: ring.ByTenant, ScrubPeriod: 10_000 * time.Hour, Options: withoutHealing,
}

// scanTraffic counts what nodes send.
type scanTraffic struct{ entries, valueBytes, reads atomic.Int64 }

// countedNode is a node whose scans and reads are counted. Its hook runs before each scan, and may be nil.
type countedNode struct {
	coord.Replica
	*scanTraffic
	hook func(context.Context, *coord.ScanRequest) error
}

func (n countedNode) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	switch req := req.(type) {
	case coord.ScanRequest:
		if n.hook != nil {
			if err := n.hook(ctx, &req); err != nil {
				return nil, err
			}
		}
		page, err := coord.Ask(ctx, n.Replica, h, req)
		n.entries.Add(int64(len(page.Items)))
		for _, item := range page.Items {
			n.valueBytes.Add(int64(len(item.Value)))
		}
		return page, err
	case coord.JournalRequest:
		entries, err := coord.Ask(ctx, n.Replica, h, req)
		n.entries.Add(int64(len(entries)))
		return entries, err
	}
	return n.Replica.Ask(ctx, h, req)
}

func (n countedNode) Do(call *coord.Call) {
	if call.Kind == coord.CallRead {
		n.reads.Add(1)
	}
	n.Replica.Do(call)
}

// inRingOrder returns the replicas of a key. A migration takes its values from the first.
func inRingOrder(c *cluster.Cluster, key string) []*cluster.Node {
	replicas := explain(c, key).Replicas
	nodes := make([]*cluster.Node, len(replicas))
	for _, r := range replicas {
		nodes[r.Place-1] = c.Node(r.Node.ID)
	}
	return nodes
}

// alwaysAhead is a node that gets a new version of a key before each checksum, as if a write were always in flight.
type alwaysAhead struct {
	coord.Replica
	write func()
}

func (n alwaysAhead) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if _, ok := req.(coord.ChecksumRequest); ok {
		n.write()
	}
	return n.Replica.Ask(ctx, h, req)
}

func TestRepair_RepairOfABusyPartitionListsLittle(t *testing.T) {
	tier.Long(t)
	const keys = 20_000
	config := wholeTenant
	config.MemoryBytes = 64 << 20 // The journals have room for all keys.
	scenario{config, func(c *cluster.Cluster) {
		nodes := c.Nodes()
		c.LeaseHolder()
		time.Sleep(2 * time.Second) // A new holder of the lease begins with a round of anti-entropy.
		loadKeys(c, 0, keys, 1, nodes...)
		giveVersion(c, "missed", "v", time.Now().UnixNano(), nodes[:2]...)

		var traffic scanTraffic
		nodes[0].Intercept(alwaysAhead{countedNode{nodes[0].Store(), &traffic, nil}, func() {
			giveVersion(c, "hot", "v", time.Now().UnixNano(), nodes[0])
		}})
		c.Must(c.Engine().Repairs.RepairAll(c.Context()))
		expect(c, "the missed key is repaired", new(nodes[2].Head("missed")).Exists(), true)
		if listed := traffic.entries.Load(); listed > keys/3 {
			c.Errorf("a node has listed %d keys and entries of its journal", listed)
		}
	}}.run(t)
}

// failsForParts is a node that has the checksums of whole ranges, and fails for the parts of a tenant's range.
type failsForParts struct{ coord.Replica }

func (n failsForParts) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if req, ok := req.(coord.ChecksumRequest); ok && req.Keyspace != "" && len(req.Spans) > 1 {
		return nil, coord.ErrReplicaUnavailable
	}
	return n.Replica.Ask(ctx, h, req)
}

func TestRepair_IsIncompleteIfAReplicaFailsDuringNarrowing(t *testing.T) {
	scenario{wholeTenant, func(c *cluster.Cluster) {
		stale := c.Node("n3")
		stale.Intercept(failsForParts{withoutJournal{stale.Store()}})
		loadKeys(c, 0, 600, 1, c.Nodes()...)
		loadKeys(c, 0, 1, 1, c.Nodes()[:2]...)
		expect(c, "skipped ranges", repairEverything(c).Skipped, 1)
		expectError(c, "a complete repair", c.Engine().Repairs.RepairAll(c.Context()), coord.ErrReplicaUnavailable)

		stale.Intercept(stale.Store())
		expect(c, "repaired keys", repairEverything(c).Keys, 1)
	}}.run(t)
}

func TestEngine_MaintenanceOfKeysWithOneToken(t *testing.T) {
	const first, second = "{p}701cee2164b2", "{p}87cfed9f395c"
	scenario{wholeTenant, func(c *cluster.Cluster) {
		nodes := c.Nodes()
		expect(c, "the second token", explain(c, second).Token, explain(c, first).Token)
		c.LeaseHolder()
		loadKeys(c, 0, 20, 1, nodes...)
		full := takeBackup(c, nil)

		// A journal has one entry for each token, so the later write hides the missed one.
		giveVersion(c, second, "missed", time.Now().UnixNano(), nodes[:2]...)
		time.Sleep(time.Second)
		giveVersion(c, first, "later", time.Now().UnixNano(), nodes...)
		expect(c, "repairs that no journal suggests", repairEverything(c).Keys, 1)

		giveVersion(c, first, "1", time.Now().UnixNano(), nodes[:2]...)
		giveVersion(c, second, "2", time.Now().UnixNano(), nodes[:2]...)
		expect(c, "repairs at one suspected token", repairEverything(c).Keys, 2)

		changes := takeBackup(c, full)
		expect(c, "keys in the incremental backup", changes.Exported, 2)
		expect(c, "their values", changes.Values()[first]+changes.Values()[second], "12")

		c.Put(first, "")
		c.Until("the tombstone is collected", func() bool { return !new(nodes[0].Head(first)).Exists() })
		expect(c, "the other key", c.Get(second), "2")
	}}.run(t)
}

func TestRebalance_MigrationTakesEachValueFromOneReplica(t *testing.T) {
	tier.Long(t)
	const keys, size, page = 1100, 100, 512
	for name, tc := range map[string]struct {
		stale  bool
		hook   func(context.Context, *coord.ScanRequest) error
		wasted int64
	}{
		"healthy": {},
		"stale":   {stale: true, wasted: page},
		"failing": {hook: func(context.Context, *coord.ScanRequest) error { return coord.ErrReplicaUnavailable }},
		"silent": {hook: func(ctx context.Context, _ *coord.ScanRequest) error {
			<-ctx.Done()
			return ctx.Err()
		}},
	} {
		config := wholeTenant
		config.Nodes = 4
		t.Run(name, scenario{config, func(c *cluster.Cluster) {
			c.LeaseHolder()
			old := inRingOrder(c, "k")
			loadKeys(c, 0, keys, size, old...)
			if tc.stale {
				loadKeys(c, 0, keys, size, old[1:]...)
			}
			var traffic scanTraffic
			for _, n := range c.Nodes() {
				n.Intercept(countedNode{n.Store(), &traffic, nil})
			}
			old[0].Intercept(countedNode{old[0].Store(), &traffic, tc.hook})

			c.Await(c.Remove(old[0], coord.Removal{}))
			expect(c, "bytes of scanned values", traffic.valueBytes.Load(), (keys+tc.wasted)*size)
			expect(c, "reads of single keys", traffic.reads.Load(), 0)

			c.Refresh()
			expect(c, "ranges that differ", repairEverything(c).Differed, 0)
			req := coord.ScanRequest{Span: ring.Everything(), Limit: keys, ValueBytes: keys * size}
			var copied scanTraffic
			_, err := countedNode{inRingOrder(c, "k")[2].Store(), &copied, nil}.Ask(c.Context(), coord.Header{}, req)
			c.Must(err)
			expect(c, "bytes of values on the new replica", copied.valueBytes.Load(), keys*size)
		}}.run)
	}
}

func TestRebalance_NewReplicaSearchesEachPartOfAPartitionOnce(t *testing.T) {
	config := wholeTenant
	config.Nodes = 4
	scenario{config, func(c *cluster.Cluster) {
		const keys = 1100
		old := inRingOrder(c, "k")
		loadKeys(c, 0, keys, 1, old...)
		partition, _ := ring.Partitioner{Tenant: cluster.Tenant, Rule: ring.ByTenant}.Span("")

		var scans atomic.Int64
		count := func(_ context.Context, req *coord.ScanRequest) error {
			if req.ValueBytes > 0 && req.Span.Contains(partition.Last) {
				scans.Add(1)
			}
			return nil
		}
		for _, n := range c.Nodes() {
			if !slices.Contains(old, n) {
				n.Intercept(countedNode{n.Store(), new(scanTraffic), count})
			}
		}

		c.Await(c.Remove(old[0], coord.Removal{}))
		expect(c, "scans that reach the end of the partition", scans.Load(), 1)
	}}.run(t)
}

func TestRebalance_ProgressOfAMigrationFollowsTheKeys(t *testing.T) {
	scenario{wholeTenant, func(c *cluster.Cluster) {
		const page = 512
		loadKeys(c, 0, 4*page, 1, c.Nodes()[:2]...)
		var halfway atomic.Bool
		members := c.Engine().Members
		n1 := c.Node("n1")
		n1.Intercept(countedNode{n1.Store(), new(scanTraffic), func(context.Context, *coord.ScanRequest) error {
			if m, _ := members.RunningMigration(); m.Part == 0.5 {
				halfway.Store(true)
			}
			return nil
		}})
		c.Node("n3").LoseDisk()
		c.Await(c.Add(c.Node("n3")))
		expect(c, "the migration has shown half of its work as done", halfway.Load(), true)
	}}.run(t)
}

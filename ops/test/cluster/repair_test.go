package cluster_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ring"
)

func TestHandoff_HintsAreReplayed(t *testing.T) {
	scenario{cluster.Config{Options: withoutAntiEntropy}, func(c *cluster.Cluster) {
		n3 := c.Node("n3")
		n3.Crash()
		c.Fill("k", 20, "v")
		c.Until("the hints are kept", func() bool { return backlog(c, n3).Hints == 20 })
		c.Verify()
		expect(c, "hints replayed", total(c, hintsReplayed) >= 20, true)
	}}.run(t)
}

func TestHandoff_NodeCatchesUpAfterTheCrashOfItsHints(t *testing.T) {
	scenario{cluster.Config{Options: withoutAntiEntropy}, func(c *cluster.Cluster) {
		const value = "the value of a user"
		missWrites(c, c.Node("n3"), 20, value)
		time.Sleep(2 * time.Second) // The ranges are stored once a second.
		dump := fmt.Sprintf("%s", c.DumpMetadata())
		expect(c, "the dump has the topology", strings.Contains(dump, c.Topology().Cluster), true)
		expect(c, "the dump has a value", strings.Contains(dump, value), false)
		c.Coordinators[0].Crash()
		c.LeaseHolder()
		time.Sleep(2 * time.Second) // A new holder of the lease begins with a round of anti-entropy.
		c.Node("n3").SetReach(cluster.Up)
		c.Converge()
		expect(c, "keys repaired by c2", keysRepaired(c.Engine()), 20)
	}}.run(t)
}

func TestHandoff_ExpiredHintsBecomeDirtyRanges(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		n3 := c.Node("n3")
		missWrites(c, n3, 20, "v")
		c.Until("only dirty ranges are left", func() bool {
			b := backlog(c, n3)
			return b.Hints == 0 && b.DirtyRanges > 0
		})
		c.Verify()
		expect(c, "hints replayed", total(c, hintsReplayed), 0)
		c.Until("anti-entropy has counted the keys", func() bool { return total(c, keysRepaired) >= 20 })
	}}.run(t)
}

func TestRepair_AntiEntropyNeedsNoHints(t *testing.T) {
	scenario{cluster.Config{Nodes: 4, Options: func(o *engine.Options) { o.Hints = nil }}, func(c *cluster.Cluster) {
		missWrites(c, c.Node("n3"), 100, "v")
		expect(c, "keys on n3", len(c.Node("n3").Contents()), 0)
		c.Verify()
		c.Until("anti-entropy has counted the keys", func() bool { return total(c, keysRepaired) > 0 })
	}}.run(t)
}

func TestRepair_RepairOnDemand(t *testing.T) {
	scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
		missWrites(c, c.Node("n3"), 30, "v")
		repair := func() (last coord.RepairProgress) {
			req := coord.RepairRequest{Tenant: cluster.Tenant, Span: ring.Everything()}
			c.Must(c.Engine().Repairs.Repair(c.Context(), req, func(p coord.RepairProgress) { last = p }))
			return last
		}
		expect(c, "spans are skipped while n3 is cut off", repair().Skipped > 0, true)
		c.Heal()
		expect(c, "keys repaired", repair().Keys, 30)
		expect(c, "keys on n3", len(c.Node("n3").Contents()), 30)
		expect(c, "spans that still differ", repair().Differed, 0)
	}}.run(t)
}

func TestRepair_LargeRepairReadsOnlyLongValues(t *testing.T) {
	scenario{cluster.Config{VirtualNodes: 1, Options: withoutHealing}, func(c *cluster.Cluster) {
		n3 := c.Node("n3")
		n3.SetReach(cluster.Rejected)
		c.Put("long", strings.Repeat("v", 2*coord.ShortValueBytes))
		missWrites(c, n3, 1600, "v")
		c.Heal()
		counter := &readCounter{Replica: n3.Store()}
		n3.Intercept(counter)
		everything := coord.RepairRequest{Span: ring.Everything()}
		c.Must(c.Engine().Repairs.Repair(c.Context(), everything, func(coord.RepairProgress) {}))
		expect(c, "keys repaired", keysRepaired(c.Engine()), 1601)
		expect(c, "most keys were not read", counter.reads.Load() < 100, true)
		c.Converge()
	}}.run(t)
}

type readCounter struct {
	coord.Replica
	reads atomic.Int64
}

func (r *readCounter) Do(call *coord.Call) {
	if call.Kind != coord.CallApply {
		r.reads.Add(1)
	}
	r.Replica.Do(call)
}

func TestKV_ReadRepairsStaleReplica(t *testing.T) {
	scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
		n3 := c.Node("n3")
		keys := missWrites(c, n3, 5, "v")
		n3.SetReach(cluster.Up)
		c.Node("n1").Crash()
		expectValues(c, keys, "v")
		expect(c, "keys on n3", len(n3.Contents()), 5)
	}}.run(t)
}

// rejectsWrites is a node that responds to everything except applies.
type rejectsWrites struct{ coord.Replica }

func (r rejectsWrites) Do(call *coord.Call) {
	if call.Kind == coord.CallApply {
		call.Finish(coord.ErrDiskFull)
		return
	}
	r.Replica.Do(call)
}

// The other replicas are a quorum, so each repair read succeeds.
func TestRepair_RangesStayDirtyUntilTheyAreRepaired(t *testing.T) {
	scenario{cluster.Config{Options: withoutAntiEntropy}, func(c *cluster.Cluster) {
		n3 := c.Node("n3")
		missWrites(c, n3, 20, "v")
		c.Until("only dirty ranges are left", func() bool { return backlog(c, n3).Hints == 0 })
		n3.Intercept(rejectsWrites{n3.Store()})
		n3.SetReach(cluster.Up)
		time.Sleep(30 * time.Second)
		expect(c, "n3 has dirty ranges", backlog(c, n3).DirtyRanges > 0, true)
		expect(c, "keys repaired", total(c, keysRepaired), 0)
		n3.Restart()
		c.Converge()
	}}.run(t)
}

// One replica has missed some deletions, and the nodes' pages end at different keys.
var listingsOutvoteStaleReplica = scenario{
	cluster.Config{Nodes: 5, Options: func(o *engine.Options) { o.Hints = nil }}, func(c *cluster.Cluster) {
		c.Fill("listed/", 20, "old")
		c.Node("n1").SetReach(cluster.Rejected)
		c.Start(cluster.Listings(40))
		time.Sleep(6 * time.Second) // Writes retry a replica until their timeout.
		c.Node("n1").SetReach(cluster.Up)
		time.Sleep(15 * time.Second)
		c.Verify()
	},
}

func TestKV_ListingsOutvoteStaleReplica(t *testing.T) { listingsOutvoteStaleReplica.run(t) }

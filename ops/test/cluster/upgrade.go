package cluster

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

// foundAsEarlierRelease adds the first node as BeforeUpgrade and WithoutGroups ask, and leaves no coordinator running.
func (c *Cluster) foundAsEarlierRelease() {
	founder := c.SpareCoordinator("c1")
	if c.config.BeforeUpgrade {
		earlier := coord.ClusterVersions{Oldest: coord.OldestClusterVersion, Newest: coord.OldestClusterVersion}
		founder.options = func(o *engine.Options) { o.Supports = earlier }
	}
	founder.Start()
	_, err := founder.Engine().Members.AddNode(c.ctx, c.Nodes()[0].Registration())
	founder.Shutdown()
	c.Must(err)

	if c.config.WithoutGroups {
		// The only member holds all keys on any ring, so none moves. If it has no group, later members get none.
		next := c.Topology()
		next.Version++
		next.Epoch++
		next.Nodes[0].Group = ""
		c.Must(c.Metadata.SetTopology(c.ctx, coord.TopologyStep{Next: next}))
	}
}

// KeepFirstTermFormat makes a cluster without indexes like one that has finished its upgrade, but not its rebuild.
// Unique indexes then accept values that are no JSON. That lasts while the same coordinator runs the maintenance.
func (c *Cluster) KeepFirstTermFormat() {
	time.Sleep(2 * time.Second) // By then, the maintenance has found nothing to rebuild.
	next := c.Topology()
	next.Version++
	next.TermFormat = coord.TermFormat1
	c.Must(c.Metadata.SetTopology(c.ctx, coord.TopologyStep{Next: next}))
	c.Refresh()
}

// KeepRecordsAsAfterUpgrade makes a cluster like one that has just left a version below coord.ClusterVersion8. The
// stamped calls of the next minutes then have idempotency records.
func (c *Cluster) KeepRecordsAsAfterUpgrade() {
	next := c.Topology()
	next.Version++
	next.NamedFrom = coord.FirstStampAfter(time.Now(), time.Minute)
	c.Must(c.Metadata.SetTopology(c.ctx, coord.TopologyStep{Next: next}))
	c.Refresh()
}

// FinishUpgrade raises the cluster version. The cluster must have no faults.
func (c *Cluster) FinishUpgrade() {
	c.Eventually("the upgrade is finished", func() error {
		_, _, err := c.Engine().FinishUpgrade(c.ctx)
		return err
	})
}

package cluster

import (
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

// foundWithOldestVersion lets a coordinator of the previous release add the first node, and then stops it.
func (c *Cluster) foundWithOldestVersion() {
	founder := c.SpareCoordinator("c1")
	founder.options = func(o *engine.Options) {
		o.Supports = coord.ClusterVersions{Oldest: coord.OldestClusterVersion, Newest: coord.OldestClusterVersion}
	}
	founder.Start()
	defer founder.Shutdown()

	_, err := founder.Engine().Members.AddNode(c.ctx, c.Nodes()[0].Registration())
	c.Must(err)
}

// FinishUpgrade raises the cluster version. The cluster must have no faults.
func (c *Cluster) FinishUpgrade() {
	c.Eventually("the upgrade is finished", func() error {
		_, _, err := c.Engine().FinishUpgrade(c.ctx)
		return err
	})
}

package cluster

import (
	"time"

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

// FinishUpgradeAndCrash raises the cluster version, and cuts the power of a node while its new indexes are half built.
// The node then starts again. The cluster must have no faults.
func (c *Cluster) FinishUpgradeAndCrash(n *Node) {
	n.Pad(64) // The indexes need several steps.
	c.Eventually("the upgrade is finished", func() error {
		e := c.Engine()
		finished := make(chan error, 1)
		go func() {
			_, _, err := e.FinishUpgrade(c.ctx)
			finished <- err
		}()

		// The node rests for about half a millisecond between two steps.
		for end := time.Now().Add(200 * time.Millisecond); time.Now().Before(end); time.Sleep(200 * time.Microsecond) {
			if done := n.Store().Stats().Jobs["index"]; done > 0 && done < 1 {
				c.Logf("%s has built %.0f %% of its indexes", n.ID, 100*done)
				n.Restart()
				c.InterruptedUpgrade = true
				break
			}
		}
		return <-finished
	})
}

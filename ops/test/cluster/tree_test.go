package cluster_test

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// With this many keys and virtual nodes, some ranges of the new ring begin within a leaf that has keys.
// Within a group, the second node would bring no new tokens.
var treeFollowsTheRing = scenario{
	cluster.Config{
		Nodes: 1, ReplicationFactor: 1, VirtualNodes: 64, ScrubPeriod: 1000 * time.Hour, WithoutGroups: true,
	},
	func(c *cluster.Cluster) {
		c.Fill("k", 400, "v")
		c.Await(c.Add(c.NewNode()))
		c.Must(c.Node("n1").Store().Audit(c.Context()))
		c.Await(c.Regroup())
		c.Must(c.Node("n1").Store().Audit(c.Context()))
	},
}

func TestNode_TreeFollowsTheRing(t *testing.T) { treeFollowsTheRing.run(t) }

var treeSurvivesPowerLoss = scenario{cluster.Config{Nodes: 1, ReplicationFactor: 1}, func(c *cluster.Cluster) {
	n := c.Node("n1")
	c.Fill("k", 10, "old")
	c.Fill("k", 10, "new")
	n.Restart()
	_, err := coord.Ask(c.Context(), n.Store(), coord.Header{}, coord.SizesRequest{Keyspaces: []string{cluster.Tenant}})
	c.Must(err)
	c.Must(n.Store().Audit(c.Context()))
}}

func TestNode_TreeSurvivesPowerLoss(t *testing.T) { treeSurvivesPowerLoss.run(t) }

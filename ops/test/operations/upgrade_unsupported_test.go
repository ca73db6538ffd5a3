package operations_test

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// laterBuild is to the version first what this build is to the versions of 0.5.0 and earlier.
var laterBuild = coord.ClusterVersions{Oldest: newVersion, Newest: newVersion}

const upgradeAdvice = "upgrade through release 0.6.0 (commit 978bea63) first"

// onlyLaterBuild crashes the coordinators, and returns one that starts with the later build.
func (c mixed) onlyLaterBuild() *cluster.Coordinator {
	for _, co := range c.Coordinators {
		co.Crash()
	}
	c.coordinators["c1"] = laterBuild
	return c.Coordinators[0]
}

// topologyIDs identifies the topology and the epoch of each node.
func (c mixed) topologyIDs() (all [3]coord.TopologyID) {
	for i, n := range c.Nodes() {
		held, err := n.Store().Catalog(c.Context(), coord.CatalogRequest{})
		c.Must(err)
		all[i] = held.TopologyID
		all[i].Epoch = held.Epoch
	}
	return all
}

func TestUpgrade_AClusterThatIsTooOldIsRefusedAndUnchanged(t *testing.T) {
	t.Parallel()
	for name, meet := range map[string]func(mixed, *cluster.Coordinator) error{
		"with its store": func(_ mixed, co *cluster.Coordinator) error { return co.RestartInOutage() },
		"by the seeds": func(c mixed, co *cluster.Coordinator) error {
			co.Metadata.Set(cluster.Silent)
			return co.RestartInOutage(c.Nodes()...)
		},
		"by the last topology": func(_ mixed, co *cluster.Coordinator) error {
			co.Metadata.Set(cluster.Silent)
			return co.RestartInOutage()
		},
		"with an empty store": func(c mixed, co *cluster.Coordinator) error {
			c.RevertMetadata(c.EmptyDump())
			return co.RestartInOutage(c.Nodes()...)
		},
		"in a recovery": func(c mixed, co *cluster.Coordinator) error {
			c.RevertMetadata(c.EmptyDump())
			co.Start()
			_, err := co.Engine().Cluster.Recover(c.Context(), []coord.StorageNode{c.Node("n1").Registration()}, false)
			if c.Topology().Version != 0 {
				c.Errorf("the store was filled")
			}
			return err
		},
		"in a store that is filled after the start": func(c mixed, co *cluster.Coordinator) error {
			dump := c.DumpMetadata()
			c.RevertMetadata(c.EmptyDump())
			co.Start()
			c.RevertMetadata(dump)
			return c.awaitExit(co)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runMixed(t, func(c mixed) {
				// One node lags, so that any write-back would show.
				n3 := c.Node("n3")
				lagging := n3.Snapshot()
				c.Put("k", "v")
				time.Sleep(time.Minute)
				co := c.onlyLaterBuild()
				n3.Revert(lagging)
				before := c.topologyIDs()
				if before[2] == before[0] {
					c.Fatalf("n3 does not lag")
				}

				c.wantError(meet(c, co), coord.ErrClusterVersion, upgradeAdvice)
				if after := c.topologyIDs(); after != before {
					c.Errorf("the nodes had %v, and have %v", before, after)
				}
			})
		})
	}
}

func TestUpgrade_ALastTopologyFromBeforeTheFinishStillFindsTheCluster(t *testing.T) {
	runMixed(t, func(c mixed) {
		c.Put("k", "v")
		before := c.Topology()
		c.upgrade()
		c.onlyLaterBuild()
		c.RevertMetadata(c.EmptyDump())
		c.AddCoordinator(func(o *engine.Options) {
			o.Supports = laterBuild
			o.LastTopology = before
		})
		c.wantValue("k", "v")
	})
}

func TestUpgrade_OneOldNodeDoesNotProveThatTheClusterIsTooOld(t *testing.T) {
	runMixed(t, func(c mixed) {
		c.Put("k", "v")
		n3 := c.Node("n3")
		before := n3.Snapshot()
		c.upgrade()
		co := c.onlyLaterBuild()
		co.Metadata.Set(cluster.Silent)
		n3.Revert(before)
		c.Node("n1").Crash()
		c.Node("n2").Crash()
		c.wantError(co.RestartInOutage(n3), coord.ErrMetadataUnavailable, upgradeAdvice)

		c.Node("n1").Start()
		c.Node("n2").Start()
		c.Must(co.RestartInOutage(n3))
		c.wantValue("k", "v")
	})
}

func TestUpgrade_ARunningCoordinatorRestoresADumpThatIsTooOld(t *testing.T) {
	runMixed(t, func(c mixed) {
		dump := c.DumpMetadata()
		c.upgrade()
		c.onlyLaterBuild().Start()
		c.RevertMetadata(dump)
		c.Until("the store is restored", func() bool {
			return coord.ClusterVersionOf(c.Topology().Epoch) == newVersion
		})
		c.Put("k", "v")
	})
}

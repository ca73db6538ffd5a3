package cluster_test

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

func TestCluster_EveryCoordinatorObeysAChangedTenant(t *testing.T) {
	config := cluster.Config{Options: func(o *engine.Options) { o.RemoteStore = true }}
	for name, hamper := range map[string]func(*cluster.Cluster, *cluster.Coordinator){
		"healthy":       func(*cluster.Cluster, *cluster.Coordinator) {},
		"silent store":  func(_ *cluster.Cluster, co *cluster.Coordinator) { co.Metadata.Set(cluster.Silent) },
		"a silent node": func(c *cluster.Cluster, _ *cluster.Coordinator) { c.Node("n1").SetReach(cluster.Silent) },
	} {
		t.Run(name, scenario{config, func(c *cluster.Cluster) {
			ctx := c.Context()
			here := c.Engine().Tenants
			there := c.Coordinators[1].Engine().Tenants
			hamper(c, c.Coordinators[1])
			for limit := range int64(20) { // The changes meet every phase of the polls, and a periodic comparison.
				_, err := here.SetTenantLimits(ctx, cluster.Tenant, coord.LimitsChange{Concurrency: &limit})
				c.Must(err)
				tenant, err := there.Cached(ctx, cluster.Tenant, 0)
				c.Must(err)
				expect(c, "the limit", tenant.Limits.Concurrency, limit)
			}
			c.Must(here.DeleteTenant(ctx, cluster.Tenant))
			_, err := there.Cached(ctx, cluster.Tenant, 0)
			expectError(c, "the deleted tenant", err, coord.ErrTenantNotFound)
		}}.run)
	}
}

func TestCluster_RecreatedTenantReplacesTheOldOneEverywhere(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		ctx := c.Context()
		there := c.Coordinators[1].Engine().Tenants
		for range 3 {
			c.Must(c.Engine().Cluster.Catalog().DeleteTenant(ctx, cluster.Tenant)) // Nobody waits for this deletion.
			created, err := c.Engine().Tenants.CreateTenant(ctx,
				coord.TenantSpec{ID: cluster.Tenant, ReplicationFactor: 3})
			c.Must(err)
			cached, err := there.Cached(ctx, cluster.Tenant, 0)
			c.Must(err)
			expect(c, "the keyspace", cached.Keyspace, created.Keyspace)
		}
	}}.run(t)
}

func TestCluster_CoordinatorThatMissedItsPollsTrustsNoTenant(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		ctx := c.Context()
		co := c.Coordinators[1]
		_, err := co.Engine().Tenants.Cached(ctx, cluster.Tenant, 0)
		c.Must(err)
		co.Metadata.Set(cluster.Silent)
		for _, n := range c.Nodes() {
			co.Route(n).Set(cluster.Silent)
		}
		c.Must(c.Engine().Tenants.DeleteTenant(ctx, cluster.Tenant))
		_, known := co.Engine().Tenants.KnownTenant(cluster.Tenant)
		expect(c, "the limits count as known", known, false)
		for _, n := range c.Nodes() {
			co.Route(n).Set(cluster.Up)
		}
		_, err = co.Engine().Tenants.Cached(ctx, cluster.Tenant, 0)
		expectError(c, "the deleted tenant", err, coord.ErrTenantNotFound)
	}}.run(t)
}

// A lease cannot rule out two holders. They share their transaction records, which must cost only aborts.
func TestCluster_TwoHoldersOfOneNodeID(t *testing.T) {
	same := func(o *engine.Options) { o.Identity.Writer = coord.Writer{ID: "c1", Incarnation: 1} }
	scenario{cluster.Config{ClusterStore: true, Options: same}, func(c *cluster.Cluster) {
		c.Start(cluster.Registers(3, 4), cluster.Counter(2), cluster.Transfers(4, 6), cluster.Transactions(4))
		time.Sleep(5 * time.Second)
		c.Verify()
	}}.run(t)
}

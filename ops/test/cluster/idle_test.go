package cluster_test

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// bystander returns a coordinator that does no maintenance.
func bystander(c *cluster.Cluster) *cluster.Coordinator {
	holder := c.LeaseHolder()
	return c.Coordinators[slices.IndexFunc(c.Coordinators, func(co *cluster.Coordinator) bool { return co != holder })]
}

func TestCatalog_IdleCoordinatorAsksARotatingMajority(t *testing.T) {
	for _, nodes := range []int{3, 12} {
		idle := scenario{cluster.Config{Nodes: nodes, Latency: time.Millisecond}, func(c *cluster.Cluster) {
			co := bystander(c)
			time.Sleep(10500 * time.Millisecond)
			before := map[*cluster.Node]int{}
			for _, n := range c.Nodes() {
				before[n] = co.Route(n).Calls()
			}

			const seconds = 30
			time.Sleep(seconds * time.Second)
			total := 0
			for _, n := range c.Nodes() {
				calls := co.Route(n).Calls() - before[n]
				total += calls
				if calls < seconds/2 {
					c.Errorf("%s has got only %d calls in %d s", n.ID, calls, seconds)
				}
			}
			summaries := seconds * coord.Majority(nodes)
			horizons := seconds / 5 * 3
			comparisonAndUsage := 2 * nodes
			expect(c, "calls", total, summaries+horizons+comparisonAndUsage)
		}}
		t.Run(strconv.Itoa(nodes), idle.run)
	}
}

func TestCatalog_IdleLeaseNeedsExactlyAMajority(t *testing.T) {
	scenario{cluster.Config{Nodes: 5, Latency: time.Millisecond}, func(c *cluster.Cluster) {
		co := bystander(c)
		_, err := co.Engine().Tenants.Cached(c.Context(), cluster.Tenant, 0)
		c.Must(err)
		leased := func() bool {
			_, known := co.Engine().Tenants.KnownTenant(cluster.Tenant)
			return known
		}

		co.Route(c.Node("n1")).Set(cluster.Silent)
		co.Route(c.Node("n2")).Set(cluster.Rejected)
		for range 200 {
			time.Sleep(50 * time.Millisecond)
			expect(c, "leased with a majority", leased(), true)
		}
		co.Route(c.Node("n3")).Set(cluster.Silent)
		time.Sleep(1400 * time.Millisecond)
		expect(c, "leased with a minority", leased(), false)
	}}.run(t)
}

// The majorities of the change and of the poll share only n3, which responds last.
func TestCatalog_IdleCoordinatorFindsAChangeOnOneNode(t *testing.T) {
	scenario{cluster.Config{Nodes: 5, Latency: time.Millisecond}, func(c *cluster.Cluster) {
		writer := c.LeaseHolder()
		idle := bystander(c)
		time.Sleep(5 * time.Second)
		writer.Route(c.Node("n1")).Set(cluster.Rejected)
		writer.Route(c.Node("n2")).Set(cluster.Rejected)
		idle.Route(c.Node("n3")).SetRoundTrip(80 * time.Millisecond)
		idle.Route(c.Node("n4")).Set(cluster.Silent)
		idle.Route(c.Node("n5")).Set(cluster.Rejected)

		c.Must(writer.Engine().Tenants.DeleteTenant(c.Context(), cluster.Tenant))
		expect(c, "deletion is known", idle.Engine().Cluster.Catalog().KnownDeleted(cluster.Tenant), true)
	}}.run(t)
}

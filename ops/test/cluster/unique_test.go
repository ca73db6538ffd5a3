package cluster_test

import (
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// The coordinator reaches a quorum of a key's replicas, but no majority of the nodes. So its polls fail, and only loads
// of the tenant from the metadata store permit its writes.
var loadedTenantShowsUniqueIndex = scenario{cluster.Config{Nodes: 5}, func(c *cluster.Cluster) {
	const key = cluster.UserPrefix + "ada"
	declarer := c.Coordinators[0]
	writer := c.Coordinators[1]
	write := func() error {
		_, err := writer.Engine().KV.Write(c.Context(), coord.WriteRequest{
			Tenant: cluster.Tenant, Key: key, Value: []byte("{}"),
		})
		return err
	}
	c.Must(declarer.Engine().Indexes.Create(c.Context(), cluster.UniqueNames()))
	reached := replicasOf(c, key)[:2]
	for _, n := range c.Nodes() {
		if slices.Contains(reached, n) {
			declarer.Route(n).Set(cluster.Rejected) // The node must not tell of the flag.
		} else {
			writer.Route(n).Set(cluster.Rejected)
		}
	}
	permitLife := declarer.Engine().Cluster.Tenants.PermitLife()
	time.Sleep(permitLife)
	c.Must(write())

	_, err := declarer.Engine().Indexes.SetUnique(c.Context(), cluster.UniqueNames())
	c.Must(err)
	time.Sleep(permitLife)
	expectError(c, "a write outside a transaction", write(), coord.ErrBecameUnique)
}}

func TestUnique_ReachesCoordinatorWhosePollsFail(t *testing.T) { loadedTenantShowsUniqueIndex.run(t) }

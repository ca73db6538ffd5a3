package cluster_test

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// A put has failed, and left a duplicate on n3 alone. Any later read that asks n3 would spread it.
func TestUnique_DeclarationFindsADuplicateInDoubt(t *testing.T) {
	scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
		const ada = `{"name":1}`
		others := c.Nodes()[:2]
		c.Put(cluster.UserPrefix+"1", ada)
		for _, n := range others {
			n.Intercept(noProposals{n.Store()})
		}
		duplicate := coord.WriteRequest{Tenant: cluster.Tenant, Key: cluster.UserPrefix + "2", Value: []byte(ada)}
		_, err := c.Coordinators[1].Engine().KV.Write(c.Context(), duplicate)
		expectOutcome(c, err, coord.InDoubt)
		c.Coordinators[1].Crash()
		time.Sleep(time.Second) // A repeated call may still be on its way, and must be refused too.
		for _, n := range others {
			n.Intercept(n.Store())
		}

		c.Node("n3").Crash()
		_, err = cluster.Declare(c.Context(), c.Engine())
		expectError(c, "a declaration without n3", err, coord.ErrNoQuorum)

		c.Heal()
		c.Eventually("a declaration ends", func() error {
			passed, err := cluster.Declare(c.Context(), c.Engine())
			expect(c, "the declaration has passed", passed, false)
			return err
		})
	}}.run(t)
}

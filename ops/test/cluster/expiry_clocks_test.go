package cluster_test

import (
	"context"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// expiryBetweenClocks returns two coordinators, of which only the first one's clock has passed the expiry of a key.
// One of three nodes is down, and the other two disagree, so neither clock is corrected.
func expiryBetweenClocks(c *cluster.Cluster, key string) (fast, slow *engine.Coordinator) {
	c.Node("n3").Crash()
	c.Node("n2").SetSkew(time.Second)
	c.Coordinators[1].SetSkew(time.Second)
	for _, co := range c.Coordinators {
		co.Shutdown()
		co.Start()
	}
	slow = c.Coordinators[0].Engine()
	fast = c.Coordinators[1].Engine()
	_, err := slow.KV.Write(c.Context(), coord.WriteRequest{
		Tenant: cluster.Tenant, Key: key, Value: []byte(`{"user":"ada"}`), TTL: 10 * time.Second,
	})
	c.Must(err)
	time.Sleep(9100 * time.Millisecond)
	return fast, slow
}

func lookByQuery(ctx context.Context, e *engine.Coordinator, _ string) (bool, error) {
	page, err := e.Queries.Query(ctx, coord.QueryRequest{
		Tenant: cluster.Tenant, Prefix: "session/", Where: `{"user":"ada"}`, Limit: 2,
	})
	return page.Count > 0, err
}

func TestKV_ExpiryThatWasReportedHoldsForEveryClock(t *testing.T) {
	const key = "session/1"
	looks := cluster.Looks()
	looks["query"] = lookByQuery
	for name, look := range looks {
		t.Run(name, scenario{cluster.Config{}, func(c *cluster.Cluster) {
			index := coord.Index{Tenants: coord.AllTenants, Prefix: "session/", Fields: []string{"user"}}
			c.Must(c.Engine().Indexes.Create(c.Context(), index))
			fast, slow := expiryBetweenClocks(c, key)
			isLive := func(look cluster.Look, e *engine.Coordinator) bool {
				live, err := look(c.Context(), e, key)
				c.Must(err)
				return live
			}

			expect(c, "live by the slow clock", isLive(look, slow), true)
			expect(c, "live by the fast clock", isLive(look, fast), false)
			for later, look := range looks {
				expect(c, "live for a later "+later+" by the slow clock", isLive(look, slow), false)
			}
		}}.run)
	}
}

func TestKV_ReadOfAnExpiryThatAllClocksHavePassedWritesNothing(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		putExpiring(c, "k")
		written := c.Node("n1").Head("k").Timestamp
		time.Sleep(20*time.Second + 300*time.Millisecond)
		expect(c, "the value", c.Get("k"), "")
		expect(c, "the version", c.Node("n1").Head("k").Timestamp, written)
	}}.run(t)
}

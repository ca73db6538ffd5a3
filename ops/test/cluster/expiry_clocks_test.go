package cluster_test

import (
	"context"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// expiryBetweenClocks returns two coordinators, of which only the first one's clock has passed the expiry of some keys.
// One of three nodes is down, and the other two disagree, so neither clock is corrected.
func expiryBetweenClocks(c *cluster.Cluster, keys ...string) (fast, slow *engine.Coordinator) {
	c.Node("n3").Crash()
	c.Node("n2").SetSkew(time.Second)
	c.Coordinators[1].SetSkew(time.Second)
	for _, co := range c.Coordinators {
		co.Shutdown()
		co.Start()
	}
	slow = c.Coordinators[0].Engine()
	fast = c.Coordinators[1].Engine()
	session := coord.Mutation{Kind: coord.MutationSet, Value: []byte(`{"user":"ada"}`)}
	session.Expires = time.Now().Add(10 * time.Second).UnixNano()
	for _, key := range keys {
		_, err := slow.Writes.Update(c.Context(), coord.Free{}, coord.UpdateRequest{
			Tenant: cluster.Tenant, Key: key,
			Update: func(coord.State, time.Time) (coord.Mutation, any) { return session, nil },
		})
		c.Must(err)
	}
	time.Sleep(9100 * time.Millisecond)
	return fast, slow
}

func lookByQuery(ctx context.Context, e *engine.Coordinator, _ string) (bool, error) {
	page, err := e.Queries.Query(ctx, coord.Free{}, coord.QueryRequest{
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

func TestTxn_OneExpiryOfSeveralKeysIsSeenWholeByASlowClock(t *testing.T) {
	keys := []string{"session/1", "session/2"}
	nothing := func(cluster.Values) cluster.Values { return nil }
	for name, req := range map[string]coord.TransactionRequest{
		"reads":  cluster.Transaction(keys, nil, nothing),
		"writes": cluster.Transaction(nil, keys, nothing),
		"range":  cluster.OnRanges(nil, nil, cluster.Folder("session/", 3)),
	} {
		t.Run(name, scenario{cluster.Config{}, func(c *cluster.Cluster) {
			fast, slow := expiryBetweenClocks(c, keys...)
			_, err := cluster.Looks()["get"](c.Context(), fast, keys[0])
			c.Must(err)
			result, err := slow.Transactions.Transact(c.Context(), coord.Free{}, req)
			c.Must(err)
			expect(c, "the key that the fast clock has not seen", result.Response.(cluster.Values)[keys[1]], "")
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

package cluster_test

import (
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

func awaitEmpty(c *cluster.Cluster, nodes ...*cluster.Node) {
	for _, n := range nodes {
		c.Until(n.ID+" is empty", func() bool { return len(n.Contents()) == 0 })
	}
}

var tombstonesWaitForAllReplicas = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	keys := c.Fill("k", 5, "v")
	c.Converge()
	missWrites(c, c.Node("n3"), 5, "")
	time.Sleep(cluster.TombstoneGrace + 15*time.Second)
	expect(c, "tombstones collected while n3 has the values", total(c, keysCollected), 0)
	c.Verify()
	expectValues(c, keys, "")
	awaitEmpty(c, c.Nodes()...)
}}

func TestTombstonesWaitForAllReplicas(t *testing.T) { tombstonesWaitForAllReplicas.run(t) }

func TestExpiredValuesAreCollected(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		_, err := c.Engine().Write(c.Context(), coord.WriteRequest{Tenant: cluster.Tenant, Key: "k", Value: []byte("v"), TTL: 10 * time.Second, Level: coord.All})
		c.Must(err)
		expect(c, "value before its expiry", c.Get("k"), "v")
		time.Sleep(10 * time.Second)
		expect(c, "value after its expiry", c.Get("k"), "")
		awaitEmpty(c, c.Nodes()...)
		expect(c, "collected", total(c, keysCollected) > 0, true)
		c.Put("k", "again")
		expect(c, "value after the collection", c.Get("k"), "again")
	}}.run(t)
}

type finished chan struct{}

func (f finished) Done(*coord.Call) { close(f) }

// A write must be ordered after a collected tombstone, even on a replica that never held it.
var lowWaterMarksMove = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	deleted := time.Now().UnixNano()
	keys := c.Fill("k", 20, "")
	c.Converge()
	awaitEmpty(c, c.Nodes()...)
	n4 := c.NewNode()
	c.Await(c.Add(n4))
	c.Refresh()
	moved := 0
	for _, key := range keys {
		x := explain(c, key)
		if !slices.ContainsFunc(x.Replicas, func(r coord.ExplainedReplica) bool { return r.Node.ID == n4.ID }) {
			continue
		}
		moved++
		done := make(finished)
		call := coord.Call{Kind: coord.CallHead, Keyspace: cluster.Tenant, Key: key, Token: x.Token, Epoch: x.Epoch, Deadline: time.Now().Add(time.Second), Caller: done}
		n4.Store().Do(&call)
		<-done
		c.Must(call.Err)
		expect(c, "the low-water mark covers the tombstone of "+key, call.LowWaterMark >= deleted, true)
	}
	expect(c, "keys have moved", moved > 0, true)
}}

func TestLowWaterMarksMoveWithRanges(t *testing.T) { lowWaterMarksMove.run(t) }

// A node that gets a range back must first drop its old copies, whose tombstones are gone.
var formerOwnerIsCleaned = scenario{
	cluster.Config{Options: func(o *engine.Options) { o.CleanupDelay = time.Hour }},
	func(c *cluster.Cluster) {
		keys := c.Fill("k", 20, "v")
		c.Converge()
		n4 := c.NewNode()
		c.Await(c.Add(n4))
		c.Fill("k", 20, "")
		c.Until("the tombstones are collected", func() bool { return total(c, keysCollected) >= 20 })
		awaitEmpty(c, n4)
		left := 0
		for _, n := range c.Nodes() {
			left += len(n.Contents())
		}
		expect(c, "former owners have old copies", left > 0, true)
		c.Await(c.Remove(n4, coord.Removal{}))
		c.Converge()
		expectValues(c, keys, "")
	},
}

func TestFormerOwnerDoesNotResurrectKeys(t *testing.T) { formerOwnerIsCleaned.run(t) }

func TestDeletedTenantIsPurged(t *testing.T) {
	scenario{cluster.Config{Options: func(o *engine.Options) { o.TenantTTL = time.Second }}, func(c *cluster.Cluster) {
		ctx, e := c.Context(), c.Engine()
		c.Fill("k", 20, "v")
		c.Converge()
		c.Node("n3").Crash()
		c.Must(e.DeleteTenant(ctx, cluster.Tenant))
		_, err := readKey(c, "k0")
		expectError(c, "read of a deleted tenant", err, coord.ErrTenantNotFound)
		_, err = e.CreateTenant(ctx, cluster.Tenant, 3)
		c.Must(err)
		expect(c, "key of the former tenant", c.Get("k0"), "")
		awaitEmpty(c, c.Node("n1"), c.Node("n2"))

		c.Heal()
		c.Put("k0", "new")
		c.Until("the keyspace is forgotten", func() bool {
			keyspaces, err := c.Metadata.DeletedKeyspaces(ctx, "", 1)
			return err == nil && len(keyspaces) == 0
		})
		expect(c, "keys on n3", len(c.Node("n3").Contents()), 1)
		expect(c, "key of the new tenant", c.Get("k0"), "new")
	}}.run(t)
}

package cluster_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ring"
)

func createWithRule(c *cluster.Cluster, id string, rule ring.PartitionRule) error {
	spec := coord.TenantSpec{ID: id, ReplicationFactor: 3, PartitionBy: rule}
	_, err := c.Engine().Tenants.CreateTenant(c.Context(), spec)
	return err
}

// expectRule checks that all coordinators use a rule at once, and that the store and all nodes come to hold it.
func expectRule(c *cluster.Cluster, id string, want ring.PartitionRule) {
	for _, co := range c.Coordinators {
		e, err := co.Engine().KV.Explain(c.Context(), id, "k", coord.Quorum)
		c.Must(err)
		expect(c, "the rule of a coordinator", e.PartitionBy, want)
	}
	var stored coord.Tenant
	c.Until("the store has the rule", func() bool {
		stored, _ = c.Metadata.Tenant(c.Context(), id)
		return stored.ID == id && stored.PartitionBy == want
	})
	for _, n := range c.Members() {
		c.Until("a node has the record", func() bool {
			held, err := n.Store().Catalog(c.Context(), coord.CatalogRequest{From: id, Limit: 1})
			return err == nil && slices.Contains(held.Tenants, stored.Record())
		})
		for _, item := range n.Contents() {
			if at := item.Position; at.Keyspace == stored.Keyspace {
				expect(c, "the token of "+at.Key, at.Token, stored.Token(at.Key))
			}
		}
	}
}

func TestUpgrade_RuleSurvivesTheStore(t *testing.T) {
	scenario{cluster.Config{BeforeUpgrade: true}, func(c *cluster.Cluster) {
		beforeUpgrade := c.DumpMetadata()
		c.FinishUpgrade()
		beforeCreation := c.DumpMetadata()
		c.Must(createWithRule(c, "shop", ring.ByTenant))
		putInto(c, "shop", "v")

		for _, dump := range []cluster.Dump{beforeCreation, beforeUpgrade} {
			restartOn(c, func() { c.RevertMetadata(dump) })
			expectError(c, "create it with another rule", createWithRule(c, "shop", ring.ByKey), coord.ErrTenantExists)
			expectRule(c, "shop", ring.ByTenant)
		}

		restartOn(c, func() { c.RevertMetadata(c.EmptyDump()) })
		_, err := c.Engine().Cluster.Recover(c.Context(), []coord.StorageNode{{Host: "n2", Port: 1}}, false)
		c.Must(err)
		c.Refresh()
		expectRule(c, "shop", ring.ByTenant)
		expect(c, "value", getFrom(c, "shop"), "v")
	}}.run(t)
}

// Hints wait, and another coordinator keeps writing.
func TestCatalog_RuleChangesWithANewTenant(t *testing.T) {
	scenario{cluster.Config{PartitionBy: ring.ByTag}, func(c *cluster.Cluster) {
		c.Node("n3").Crash()
		c.Fill("{old}", 5, "v")
		c.Client(20*time.Millisecond, func() {
			write := coord.WriteRequest{Tenant: cluster.Tenant, Key: "{busy}", Value: []byte("v")}
			// For a while, there is no tenant.
			_, _ = c.Coordinators[1].Engine().KV.Write(c.Context(), coord.Free{}, write)
		})
		time.Sleep(time.Second)
		c.Must(c.Engine().Cluster.Catalog().DeleteTenant(c.Context(), cluster.Tenant)) // Nobody waits for this.
		c.Must(createWithRule(c, cluster.Tenant, ring.ByTenant))
		c.Until("the new tenant is written", func() bool { return c.Get("{busy}") == "v" })
		c.Stop()
		c.Heal()
		c.Converge()
		expectRule(c, cluster.Tenant, ring.ByTenant)
		expect(c, "a key of the former tenant", c.Get("{old}0"), "")
	}}.run(t)
}

// A creation reaches only n1, and the store loses it. Its record has a later time than that of the second creation.
func TestCatalog_RuleOfTheAcknowledgedCreationWins(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		awaitFounding(c)
		var first cluster.Dump
		restartOn(c, func() {
			before := c.DumpMetadata()
			lost, err := c.Metadata.CreateTenant(c.Context(), coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 0)
			c.Must(err)
			first = c.DumpMetadata()
			lost.UpdatedAt = lost.UpdatedAt.Add(time.Hour)
			topology := c.Topology()
			_, err = c.Node("n1").Store().Catalog(c.Context(),
				coord.CatalogRequest{TopologyID: topology.ID(), Tenants: []coord.TenantRecord{lost.Record()}})
			c.Must(err)
			c.Node("n1").Crash()
			c.RevertMetadata(before)
		})
		c.Must(createWithRule(c, "shop", ring.ByTenant))
		putInto(c, "shop", "v")

		restartOn(c, func() {
			c.RevertMetadata(first)
			c.Node("n1").Start()
			c.Node("n2").Crash()
		})
		c.Until("other tenants work", func() bool { return strings.Contains(getFrom(c, cluster.Tenant), "not found") })
		expect(c, "a tie is refused", strings.Contains(getFrom(c, "shop"), "different partition rules"), true)

		c.Node("n2").Start()
		c.Until("the tie is broken", func() bool { return getFrom(c, "shop") == "v" })
		expectRule(c, "shop", ring.ByTenant)
	}}.run(t)
}

// The values are too large for a scan to carry, so repair and migrations must read each key.
func TestCatalog_RuleOfUnrecordedKeysIsKept(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		c.Put("k", "v")
		c.Converge()
		version := coord.Version{Head: c.Node("n1").Head("k"), Value: make([]byte, coord.ShortValueBytes+1)}
		keys := []string{"plain", "{1}", "{2}", "{3}", "{4}", "{5}", "{6}"}
		for _, key := range keys {
			for _, n := range c.Nodes()[:2] {
				done := make(received)
				n.Store().Do(&coord.Call{
					Kind: coord.CallApply, Intent: coord.IntentRepair, Caller: done, Keyspace: "shop", Key: key,
					Token: ring.Partitioner{Tenant: "shop", Rule: ring.ByTag}.Token(key), Version: version,
				})
				<-done
			}
		}
		c.Until("n3 is repaired", func() bool { return len(c.Node("n3").Contents()) == len(keys)+1 })
		for _, old := range c.Nodes() {
			c.Await(c.Add(c.NewNode()))
			c.Await(c.Remove(old, coord.Removal{}))
		}

		for _, wrong := range []ring.PartitionRule{ring.ByKey, ring.ByTenant} {
			expectError(c, "create it with another rule", createWithRule(c, "shop", wrong), coord.ErrInvalidRequest)
		}
		c.Must(createWithRule(c, "shop", ring.ByTag))
		for _, key := range keys {
			_, err := c.Engine().Locks.Read(c.Context(), coord.Free{},
				coord.ReadRequest{Tenant: "shop", Key: key})
			c.Must(err)
		}
	}}.run(t)
}

func TestCatalog_RuleAppliesToInternalKeysAndBackups(t *testing.T) {
	for _, rule := range []ring.PartitionRule{ring.ByTag, ring.ByTenant} {
		config := cluster.Config{Nodes: 5, PartitionBy: rule, ClusterStore: true}
		t.Run(rule.String(), scenario{config, func(c *cluster.Cluster) {
			const a, b = "{p}701cee2164b2", "{p}87cfed9f395c"
			expect(c, "the token of the second key", c.Token(b), c.Token(a))
			expect(c, "a lease's partition", c.Token(coord.LeaseKey("job{p}"))>>48, c.Token(a)>>48)
			c.Put(a, "10")
			c.Put(b, "10")
			for _, co := range c.Coordinators {
				transfer := cluster.Transfer(a, b, 1)
				transfer.IdempotencyKey = "once{q}"
				_, err := co.Engine().Transactions.Transact(c.Context(), coord.Free{}, transfer)
				c.Must(err)
			}
			expectRule(c, cluster.Tenant, rule)

			// The export is interrupted between the two keys.
			backup, err := cluster.BeginBackup(c.Context(), c.Engine(), nil)
			c.Must(err)
			c.Must(backup.Export(c.Context(), c.Engine(), 1))
			c.Must(backup.Finish(c.Context(), c.Engine()))
			expect(c, "exported versions", backup.Exported, 2)
			expect(c, "values", backup.Values()[a]+" "+backup.Values()[b], "9 11")
			c.CheckRestore(backup, "copy")
		}}.runOnBothPaths)
	}
}

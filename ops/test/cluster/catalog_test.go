package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// restartOn starts all coordinators again after a fault of the metadata store, so that only
// the storage nodes remember what it held.
func restartOn(c *cluster.Cluster, fault func()) {
	for _, co := range c.Coordinators {
		co.Crash()
	}
	fault()
	for _, co := range c.Coordinators {
		co.Start()
	}
}

func putInto(c *cluster.Cluster, tenant, value string) {
	_, err := c.Engine().KV.Write(c.Context(), coord.Free{},
		coord.WriteRequest{Tenant: tenant, Key: "k", Value: []byte(value)})
	c.Must(err)
}

func getFrom(c *cluster.Cluster, tenant string) string {
	found, err := c.Engine().Locks.Read(c.Context(), coord.Free{}, coord.ReadRequest{Tenant: tenant, Key: "k"})
	if err != nil {
		return err.Error()
	}
	return string(found.Value)
}

func createTenant(c *cluster.Cluster, id string, replicationFactor int) {
	_, err := c.Engine().Tenants.CreateTenant(c.Context(),
		coord.TenantSpec{ID: id, ReplicationFactor: replicationFactor})
	c.Must(err)
	putInto(c, id, "v")
}

func restorations(e *engine.Coordinator) int64 { return int64(e.Counters().Catalog.Restorations) }

// changeEverything makes one change of each kind after a dump, and returns the dump.
func changeEverything(c *cluster.Cluster) cluster.Dump {
	createTenant(c, "deleted", 3)
	createTenant(c, "again", 3)
	c.Fill("k", 30, "old")
	dump := c.DumpMetadata()
	createTenant(c, "new", 1)
	_, err := c.Engine().Tenants.SetTenantLimits(c.Context(), "new", coord.LimitsChange{Concurrency: new(int64(7))})
	c.Must(errors.Join(err, c.Engine().Tenants.DeleteTenant(c.Context(), "deleted"),
		c.Engine().Tenants.DeleteTenant(c.Context(), "again")))
	createTenant(c, "again", 3)
	putInto(c, "again", "second")
	c.Await(c.Add(c.NewNode()))
	c.Await(c.Resize(2))
	c.Fill("k", 30, "v")
	return dump
}

func expectEverything(c *cluster.Cluster) {
	expect(c, "a tenant that was created again", getFrom(c, "again"), "second")
	expect(c, "a new tenant", getFrom(c, "new"), "v")
	expect(c, "a deleted tenant is gone", strings.Contains(getFrom(c, "deleted"), "tenant not found"), true)
	limited, err := c.Engine().Tenants.Tenant(c.Context(), "new")
	c.Must(err)
	expect(c, "limit", limited.Limits.Concurrency, 7)
	c.Await(c.Add(c.NewNode()))
	c.Converge()
	expect(c, "members", len(c.Members()), 5)
	expect(c, "a new tenant after a migration", getFrom(c, "new"), "v")
	expectValues(c, c.Fill("other", 1, "v"), "v")
	for i := range 30 {
		expect(c, "value", c.Get(fmt.Sprint("k", i)), "v")
	}
}

var olderMetadataIsRestored = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	dump := changeEverything(c)
	expect(c, "restorations without a loss", total(c, restorations), 0)
	restartOn(c, func() { c.RevertMetadata(dump) })
	expectEverything(c)
	expect(c, "the restoration is counted", total(c, restorations) > 0, true)
}}

func TestCatalog_OlderMetadataIsRestored(t *testing.T) { olderMetadataIsRestored.run(t) }

func TestCatalog_TenantDoesNotGoBackWithTheStore(t *testing.T) {
	cluster.Run(t, cluster.Config{}, func(c *cluster.Cluster) {
		createTenant(c, "shop", 3)
		dump := c.DumpMetadata()
		_, err := c.Engine().Tenants.SetTenant(c.Context(), "shop", coord.SettingsChange{Frozen: new(true)})
		c.Must(err)

		c.RevertMetadata(dump)
		tenant, err := c.Engine().Tenants.Tenant(c.Context(), "shop")
		c.Must(err)
		expect(c, "the tenant is frozen", tenant.Frozen, true)
	})
}

// The store loses a migration that has not begun. A coordinator that has not heard of it restores
// the store, and may reach no node at first.
func TestCatalog_QueuedMigrationIsRestored(t *testing.T) {
	for _, reach := range []cluster.Reach{cluster.Up, cluster.Rejected} {
		t.Run("nodes are "+string(reach), scenario{cluster.Config{}, func(c *cluster.Cluster) {
			dump := c.DumpMetadata()
			c.Await(c.Add(c.NewNode()))
			c.Refresh()
			holder := c.LeaseHolder()
			other := c.Coordinators[1-slices.Index(c.Coordinators, holder)]
			holder.Metadata.Set(cluster.Rejected)
			m, err := other.Engine().Members.AddNode(c.Context(), c.NewNode().Registration())
			c.Must(err)
			other.Metadata.Set(cluster.Rejected)
			for _, n := range c.Members() {
				holder.Route(n).Set(reach)
			}
			c.RevertMetadata(dump)
			holder.Metadata.Set(cluster.Up)
			c.Until("the loss is noticed", func() bool {
				return restorations(holder.Engine()) > 0 || holder.Engine().Cluster.Catalog().Stats().Diverged != nil
			})
			c.Heal()
			c.Until("the store is restored", func() bool { return total(c, restorations) > 0 })
			c.Await(m)
		}}.run)
	}
}

// awaitFounding waits for the last change that a new cluster makes to its topology by itself.
func awaitFounding(c *cluster.Cluster) {
	c.Until("the cluster is founded", func() bool {
		t := c.Topology()
		return t.Version > 0 && !t.Founding()
	})
}

func TestCatalog_RecoverFillsAnEmptyStore(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		changeEverything(c)
		restartOn(c, func() { c.RevertMetadata(c.EmptyDump()) })
		e := c.Engine()
		n1 := c.Node("n1")
		_, err := e.Members.AddNode(c.Context(), n1.Registration())
		expect(c, "joining names the way out", strings.Contains(fmt.Sprint(err), "coordinator recover n1:1"), true)
		// A node from the configuration starts another cluster.
		_, err = e.Members.RegisterNode(c.Context(), n1.Registration())
		c.Must(err)
		_, err = e.Tenants.CreateTenant(c.Context(), coord.TenantSpec{ID: cluster.Tenant, ReplicationFactor: 1})
		expectError(c, "create a tenant on the nodes of another cluster", err, coord.ErrNoQuorum)

		nodes := []coord.StorageNode{{Host: "n2", Port: 1}}
		before := c.Topology().Version
		plan, err := e.Cluster.Recover(c.Context(), nodes, true)
		c.Must(err)
		expect(c, "plan", fmt.Sprint(plan.Needed, plan.Tenants, plan.Deletions, len(plan.Nodes)), "true 3 1 4")
		expect(c, "version after the plan", c.Topology().Version, before)
		_, err = e.Cluster.Recover(c.Context(), nodes, false)
		c.Must(err)
		again, err := e.Cluster.Recover(c.Context(), nodes, false)
		c.Must(err)
		expect(c, "a second recovery is needed", again.Needed, false)
		expectEverything(c)
	}}.run(t)
}

// Only n1 and n2 know the tenant, and n3 agrees with the older store.
func TestCatalog_ChangesWaitForAMajority(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		dump := c.DumpMetadata()
		c.Node("n3").Crash()
		createTenant(c, "shop", 3)
		restartOn(c, func() {
			c.RevertMetadata(dump)
			c.Node("n1").SetReach(cluster.Silent)
			c.Node("n2").Crash()
			c.Node("n3").Start()
		})
		_, err := c.Engine().Tenants.CreateTenant(c.Context(), coord.TenantSpec{ID: "shop", ReplicationFactor: 1})
		expectError(c, "create a tenant", err, coord.ErrNoQuorum)
		n4 := c.NewNode()
		epoch := c.Topology().Epoch
		for range 2 { // A retry must not find the node registered.
			_, err = c.Engine().Members.AddNode(c.Context(), n4.Registration())
			expectError(c, "add a node", err, coord.ErrNoQuorum)
		}
		expect(c, "epoch", c.Topology().Epoch, epoch)
		c.Heal()
		c.Await(c.Add(n4))
		expect(c, "value", getFrom(c, "shop"), "v")
	}}.run(t)
}

// Each node has another ring at the same epoch, as after two losses of the store.
func TestCatalog_DivergedCatalogRejectsChanges(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		keys := c.Fill("k", 10, "v")
		restartOn(c, func() {
			for i, n := range c.Nodes() {
				ring := c.Topology()
				ring.Epoch++
				ring.Nodes[0].VirtualNodes += i
				encoded, err := ring.Encode()
				c.Must(err)
				_, err = n.Store().Catalog(c.Context(), coord.CatalogRequest{TopologyID: ring.ID(), Topology: encoded})
				c.Must(err)
			}
		})
		_, err := c.Engine().Tenants.CreateTenant(c.Context(), coord.TenantSpec{ID: "shop", ReplicationFactor: 3})
		expectError(c, "create a tenant", err, coord.ErrDiverged)
		expect(c, "the status names the way out",
			strings.Contains(fmt.Sprint(c.Engine().Status(c.Context()).Catalog.Diverged), "coordinator recover"), true)
		_, err = c.Engine().Cluster.Recover(c.Context(),
			[]coord.StorageNode{{Host: "n1", Port: 1}, {Host: "n2", Port: 1}}, false)
		expectError(c, "recover from nodes that disagree", err, coord.ErrInvalidRequest)
		_, err = c.Engine().Cluster.Recover(c.Context(), []coord.StorageNode{{Host: "n1", Port: 1}}, false)
		c.Must(err)
		createTenant(c, "shop", 3)
		expectValues(c, keys, "v")
	}}.run(t)
}

// The keys come from a time when no node stored tenant records.
var unrecordedKeyspaceIsKept = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	keys := c.Fill("k", 30, "v")
	c.Converge()
	for _, n := range c.Nodes() {
		for _, item := range n.Contents() {
			done := make(received)
			n.Store().Do(&coord.Call{
				Kind: coord.CallApply, Intent: coord.IntentRepair, Caller: done, Keyspace: "shop",
				Key:     item.Position.Key,
				Token:   plainToken("shop", item.Position.Key),
				Version: coord.Version{Head: item.Head, Value: []byte("v")},
			})
			<-done
		}
	}
	c.Until("the status names the keyspace", func() bool {
		return slices.Equal(c.Engine().Status(c.Context()).Catalog.Unrecorded, []string{"shop"})
	})
	for _, old := range c.Nodes() {
		c.Await(c.Add(c.NewNode()))
		c.Await(c.Remove(old, coord.Removal{}))
	}
	createTenant(c, "shop", 3)
	for _, key := range keys {
		_, err := c.Engine().Locks.Read(c.Context(), coord.Free{}, coord.ReadRequest{Tenant: "shop", Key: key})
		c.Must(err)
	}
}}

func TestCatalog_UnrecordedKeyspaceIsKept(t *testing.T) { unrecordedKeyspaceIsKept.run(t) }

// The store loses the only tenant while a migration waits, so the copy finds nothing to move.
func TestCatalog_CopyBeginsAgainAfterARestoration(t *testing.T) {
	scenario{cluster.Config{Nodes: 1, ReplicationFactor: 1, Coordinators: 1}, func(c *cluster.Cluster) {
		keys := c.Fill("k", 30, "v")
		n2 := c.NewNode()
		n2.Intercept(rejectsWrites{n2.Store()})
		m := c.Add(n2)
		c.AwaitStatus(m, coord.MigrationInProgress)
		dump := c.DumpMetadata()
		dump["tenants"] = nil
		c.RevertMetadata(dump)
		time.Sleep(10 * time.Second)
		n2.Restart()
		c.Await(m)
		expectValues(c, keys, "v")
	}}.run(t)
}

func TestCatalog_IdleClusterLeavesTheTopologyAlone(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		time.Sleep(90 * time.Second)
		version := c.Topology().Version
		time.Sleep(150 * time.Second)
		expect(c, "version", c.Topology().Version, version)
	}}.run(t)
}

// Only c1 and the nodes know of the queued migration, and c2 restores the store.
func TestCatalog_RestorationKeepsAQueuedMigration(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		dump := c.DumpMetadata()
		c.Await(c.Resize(2))
		c.Converge()
		c2 := c.Coordinators[1]
		c2.Metadata.Set(cluster.Rejected)
		n4 := c.NewNode()
		n4.Intercept(cluster.OnlyCatalog{Replica: n4.Store()})
		m := c.Add(n4)
		c.Coordinators[0].Crash()
		c.RevertMetadata(dump)
		c2.Metadata.Set(cluster.Up)
		n4.Restart()
		c.Await(m)
	}}.run(t)
}

// lateCatalog is a node that is slow to respond about its catalog, and misses new topologies.
type lateCatalog struct{ coord.Replica }

func (l lateCatalog) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	switch req := req.(type) {
	case coord.CatalogSummaryRequest:
		time.Sleep(900 * time.Millisecond)
		return l.Replica.Ask(context.WithoutCancel(ctx), h, req)
	case coord.CatalogRequest:
		time.Sleep(900 * time.Millisecond)
		req.Topology = nil
		return l.Replica.Ask(context.WithoutCancel(ctx), h, req)
	}
	return l.Replica.Ask(ctx, h, req)
}

// The slow node reports an epoch that was issued after a round began.
func TestCatalog_ConcurrentChangesAreNoLoss(t *testing.T) {
	scenario{
		cluster.Config{Options: func(o *engine.Options) { o.TopologyInterval = 100 * time.Millisecond }},
		func(c *cluster.Cluster) {
			n3 := c.Node("n3")
			n3.Intercept(lateCatalog{n3.Store()})
			c.Start(cluster.Registers(2, 4), cluster.Tenants())
			for _, replicas := range []int{2, 3, 2, 3} {
				c.Await(c.Resize(replicas))
				time.Sleep(time.Second)
			}
			expect(c, "restorations", total(c, restorations), 0)
		},
	}.run(t)
}

func TestCatalog_RecoveryIncludesANodeThatJoinedTheEmptyStore(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		keys := c.Fill("k", 10, "v")
		n1 := c.Node("n1")
		c.Converge()
		restartOn(c, func() { c.RevertMetadata(c.EmptyDump()) })
		n1.LoseDisk()
		c.Add(n1)
		awaitFounding(c)
		_, err := c.Engine().Cluster.Recover(c.Context(),
			[]coord.StorageNode{{Host: "n1", Port: 1}, {Host: "n2", Port: 1}}, false)
		c.Must(err)
		c.Await(c.Add(n1))
		c.Node("n2").Crash()
		expectValues(c, keys, "v")
	}}.run(t)
}

// A cancellation would need both members.
func TestRebalance_RemovalOfADyingNodeCanBeForced(t *testing.T) {
	scenario{cluster.Config{Nodes: 2, ReplicationFactor: 1}, func(c *cluster.Cluster) {
		n1 := c.Node("n1")
		n1.Intercept(cluster.OnlyCatalog{Replica: n1.Store()})
		m := c.Remove(n1, coord.Removal{})
		c.AwaitStatus(m, coord.MigrationInProgress)
		n1.Crash()
		awaitWayOut(c, m, "coordinator node remove -force -accept-data-loss n1")
		c.Await(c.Remove(n1, coord.Removal{Force: true, AcceptLoss: true}))
		expectValues(c, c.Fill("k", 10, "v"), "v")
	}}.run(t)
}

// Until then, an empty disk could take the node's place unnoticed.
func TestCatalog_NodeOfTheConfigurationIsIdentifiedAtOnce(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		n := c.NewNode()
		_, err := c.Engine().Members.RegisterNode(c.Context(), n.Registration())
		c.Must(err)
		time.Sleep(2 * time.Second)
		topology := c.Topology()
		expect(c, "the disk is recorded", topology.Node(n.ID).UUID != "", true)
	}}.run(t)
}

// restartWithoutStore cuts all coordinators off from the metadata store, and restarts them.
func restartWithoutStore(c *cluster.Cluster, reach cluster.Reach, seeds ...*cluster.Node) {
	for _, co := range c.Coordinators {
		co.Metadata.Set(reach)
		co.Crash()
	}
	for _, co := range c.Coordinators {
		c.Must(co.RestartInOutage(seeds...))
	}
}

// The only seed, n1, has missed every change, and so has the last topology of c2.
func startsFromTheNodes(reach cluster.Reach, seeded bool) scenario {
	return scenario{cluster.Config{}, func(c *cluster.Cluster) {
		c1 := c.Coordinators[0]
		c2 := c.Coordinators[1]
		n1 := c.Node("n1")
		createTenant(c, "deleted", 3)
		c2.Shutdown()
		n1.Crash()
		c.Must(c.Engine().Tenants.DeleteTenant(c.Context(), "deleted"))
		c.Await(c.Add(c.NewNode()))
		createTenant(c, "shop", 3)
		c1.Crash()
		n1.Start()
		c.Node("n2").SetReach(reach)
		c2.Metadata.Set(reach)
		if seeded {
			c.Must(c2.RestartInOutage(n1))
		} else {
			c.Must(c2.RestartInOutage())
		}
		e := c2.Engine()
		expect(c, "epoch", e.Cluster.View().Topology.Epoch, c.Topology().Epoch)
		held, err := n1.Store().Catalog(c.Context(), coord.CatalogRequest{})
		c.Must(err)
		expect(c, "epoch that was written back", held.TopologyID.Epoch, c.Topology().Epoch)
		expect(c, "a new tenant", getFrom(c, "shop"), "v")
		expect(c, "a deleted tenant is gone", strings.Contains(getFrom(c, "deleted"), "tenant not found"), true)
		stored, err := c.Metadata.Tenants(c.Context(), "", 10)
		c.Must(err)
		listed, err := e.Tenants.Tenants(c.Context(), "", 10)
		c.Must(err)
		expect(c, "tenants", fmt.Sprint(listed), fmt.Sprint(stored))
		ctx, cancel := context.WithTimeout(c.Context(), 5*time.Second)
		defer cancel()
		_, err = e.Tenants.CreateTenant(ctx, coord.TenantSpec{ID: "other", ReplicationFactor: 3})
		expectError(c, "create a tenant", err, coord.ErrMetadataUnavailable)
		c.Heal()
		createTenant(c, "other", 3)
	}}
}

func TestCatalog_CoordinatorStartsFromTheNodes(t *testing.T) {
	for _, reach := range []cluster.Reach{cluster.Rejected, cluster.Silent} {
		t.Run(string(reach)+"/seed", startsFromTheNodes(reach, true).run)
		t.Run(string(reach)+"/last topology", startsFromTheNodes(reach, false).run)
	}
}

// Only n3 responds, which has missed the tenant.
var minorityProvesNothing = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	n1 := c.Node("n1")
	n2 := c.Node("n2")
	n3 := c.Node("n3")
	c.Coordinators[1].Metadata.Set(cluster.Rejected)
	c.Coordinators[1].Route(n3).Set(cluster.Rejected)
	n3.Crash()
	createTenant(c, "shop", 3)
	c.Coordinators[0].Crash()
	c.Must(c.Coordinators[1].RestartInOutage())
	n1.Crash()
	n2.LoseDisk()
	n3.Start()
	c.Coordinators[1].Route(n3).Set(cluster.Up)
	_, err := c.Engine().Tenants.Tenant(c.Context(), "unknown")
	expectError(c, "look up a tenant", err, coord.ErrNoQuorum)
	_, err = c.Engine().Locks.Read(c.Context(), coord.Free{}, coord.ReadRequest{Tenant: "unknown", Key: "k"})
	expectError(c, "read", err, coord.ErrNoQuorum)
	expectError(c, "start", c.Coordinators[1].RestartInOutage(c.Nodes()...), coord.ErrMetadataUnavailable)
}}

func TestCatalog_MinorityProvesNothing(t *testing.T) { minorityProvesNothing.run(t) }

func TestCatalog_StartResolvesNoDisagreement(t *testing.T) {
	for want, change := range map[string]func(*coord.Topology){
		"belongs to cluster": func(t *coord.Topology) { t.Cluster = "other" },
		"different rings":    func(t *coord.Topology) { t.Nodes[0].VirtualNodes++ },
	} {
		t.Run(want, scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
			other := c.Topology()
			change(&other)
			encoded, err := other.Encode()
			c.Must(err)
			_, err = c.NewNode().Store().Catalog(c.Context(),
				coord.CatalogRequest{TopologyID: other.ID(), Topology: encoded})
			c.Must(err)
			c.Coordinators[0].Metadata.Set(cluster.Rejected)
			err = c.Coordinators[0].RestartInOutage(c.Nodes()...)
			expect(c, fmt.Sprint("the reason is in: ", err), strings.Contains(fmt.Sprint(err), want), true)
		}}.run)
	}
}

// Only c2 reaches the store. Each change must reach c1 long before its cached tenants expire.
func TestCatalog_CoordinatorWithoutStoreFollowsChanges(t *testing.T) {
	scenario{cluster.Config{Options: func(o *engine.Options) { o.TenantTTL = time.Hour }}, func(c *cluster.Cluster) {
		c1 := c.Coordinators[0]
		e2 := c.Coordinators[1].Engine()
		createTenant(c, "deleted", 3)
		keys := c.Fill("k", 10, "v")
		c1.Metadata.Set(cluster.Silent)
		_, err := e2.Tenants.CreateTenant(c.Context(), coord.TenantSpec{ID: "new", ReplicationFactor: 3})
		c.Must(err)
		putInto(c, "new", "v")
		c.Must(e2.Tenants.DeleteTenant(c.Context(), "deleted"))
		c.Until("c1 knows the deletion", func() bool {
			return strings.Contains(getFrom(c, "deleted"), "tenant not found")
		})
		_, _, err = e2.Members.SetReplicationFactor(c.Context(), cluster.Tenant, 2)
		c.Must(err)
		c.Until("c1 knows the replication factor", func() bool {
			tenant, err := c1.Engine().Tenants.Tenant(c.Context(), cluster.Tenant)
			return err == nil && tenant.ReplicationFactor == 2
		})
		expectValues(c, keys, "v")
	}}.run(t)
}

// Each reload takes longer than a request waits for it.
func TestCluster_SlowReloadOfATenantTakesEffect(t *testing.T) {
	scenario{
		cluster.Config{Latency: 60 * time.Millisecond, Options: func(o *engine.Options) { o.TenantTTL = time.Second }},
		func(c *cluster.Cluster) {
			createTenant(c, "shop", 3)
			_, err := c.Coordinators[1].Engine().Tenants.SetTenantLimits(c.Context(),
				"shop", coord.LimitsChange{Concurrency: new(int64(7))})
			c.Must(err)
			c.Until("c1 has the new limit", func() bool {
				tenant, err := c.Engine().Tenants.Cached(c.Context(), "shop", 0)
				return err == nil && tenant.Limits.Concurrency == 7
			})
		},
	}.run(t)
}

// Nothing may rely on generations that only the store and one node have, not even after a second attempt.
var generationsNeedAMajority = scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
	c.Fill("k", 3, "v")
	c.Node("n2").Crash()
	c.Node("n3").Crash()
	state := c.Engine().Cluster
	peers := state.View().Members[:1]
	for range 2 {
		expectError(c, "raise the generation", state.RaiseGenerations(c.Context(), peers), coord.ErrNoQuorum)
	}
	c.Heal()
	c.Eventually("raise the generation", func() error { return state.RaiseGenerations(c.Context(), peers) })
}}

func TestCatalog_GenerationsNeedAMajority(t *testing.T) { generationsNeedAMajority.run(t) }

// A cancellation is stored without a majority, but is not acknowledged.
func TestCatalog_ChangeWithinAnEpochWaitsForAMajority(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		c.Fill("k", 20, "v") // Without keys that n4 fails to store, the migration would complete.
		n4 := c.NewNode()
		n4.Intercept(cluster.OnlyCatalog{Replica: n4.Store()})
		c.AwaitStatus(c.Add(n4), coord.MigrationInProgress)
		waiting := c.Resize(2)
		c.Node("n2").Crash()
		c.Node("n3").Crash()
		expectError(c, "cancel", c.Engine().Members.CancelMigration(c.Context(), waiting.ID), coord.ErrNoQuorum)
	}}.run(t)
}

// n1 goes back to before writes that only n2 has. The coordinators know only what n1 and n3 tell them.
func TestCatalog_OlderDiskHasNoVoteAfterAStartFromTheNodes(t *testing.T) {
	scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
		n1 := c.Node("n1")
		n2 := c.Node("n2")
		n3 := c.Node("n3")
		c.Fill("k", 3, "old")
		snapshot := n1.Snapshot()
		keys := missWrites(c, n3, 3, "new")
		n2.SetReach(cluster.Rejected)
		n3.SetReach(cluster.Up)
		state := c.Engine().Cluster
		c.Eventually("raise the generation", func() error {
			return state.RaiseGenerations(c.Context(), state.View().Members[:1])
		})
		for _, co := range c.Coordinators {
			co.Crash()
		}
		n1.Revert(snapshot)
		restartWithoutStore(c, cluster.Rejected, n1)
		expectNoStaleRead(c, keys)
		n2.SetReach(cluster.Up)
		c.Until("the new value is read", func() bool {
			found, _ := readKey(c, keys[0])
			return string(found.Value) == "new"
		})
	}}.run(t)
}

// No generation rises during the outage, so no disk may be taken for an older one.
func TestCatalog_EverythingRestartsDuringALongOutage(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		restartWithoutStore(c, cluster.Rejected)
		for _, value := range []string{"first", "second"} {
			keys := c.Fill("k", 10, value)
			time.Sleep(70 * time.Second)
			for _, n := range c.Nodes() {
				n.Restart()
			}
			restartWithoutStore(c, cluster.Rejected)
			expectValues(c, keys, value)
		}
		c.Heal()
		c.Converge()
		expect(c, "older disks", total(c, olderDisks), 0)
	}}.run(t)
}

// withoutCatalog is a node that serves keys, but does not store the catalog.
type withoutCatalog struct{ coord.Replica }

func (r withoutCatalog) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	switch req.(type) {
	case coord.CatalogSummaryRequest, coord.CatalogRequest:
		return nil, coord.ErrReplicaUnavailable
	}
	return r.Replica.Ask(ctx, h, req)
}

// Only the store and n1 learn of the new generations, and of the deletion of a tenant.
var collectionNeedsAMajority = scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
	createTenant(c, "deleted", 3)
	c.Fill("k", 3, "")
	c.Converge()
	for _, n := range c.Nodes()[1:] {
		n.Intercept(withoutCatalog{n.Store()})
	}
	c.Must(c.Metadata.DeleteTenant(c.Context(), "deleted"))
	time.Sleep(cluster.TombstoneGrace + 15*time.Second)
	expect(c, "records of n1", len(c.Node("n1").Contents()), 4)
	for _, n := range c.Nodes()[1:] {
		n.Restart()
	}
	awaitEmpty(c, c.Nodes()...)
}}

func TestGC_CollectionNeedsAMajority(t *testing.T) { collectionNeedsAMajority.run(t) }

// readOnly is a metadata store that responds to reads, but rejects the writes of a start and of a change.
type readOnly struct{ coord.Metadata }

var errReadOnly = fmt.Errorf("%w: it is read-only", coord.ErrMetadataUnavailable)

func (readOnly) Restore(context.Context, coord.Restoration) error      { return errReadOnly }
func (readOnly) SetTopology(context.Context, coord.TopologyStep) error { return errReadOnly }

func (readOnly) AcquireIdentity(context.Context, string) (coord.Identity, error) {
	return coord.Identity{}, errReadOnly
}

func (readOnly) AcquireLease(context.Context, string, string, time.Duration) (bool, error) {
	return false, errReadOnly
}

func (readOnly) CreateTenant(context.Context, coord.TenantSpec, uint64) (coord.Tenant, error) {
	return coord.Tenant{}, errReadOnly
}

// The store is a standby that has missed one change of each kind.
func TestCatalog_ReadOnlyStoreCountsAsDown(t *testing.T) {
	standby := func(o *engine.Options) {
		if o.Identity.Writer.ID == "" {
			o.Metadata = readOnly{o.Metadata}
		}
	}
	scenario{cluster.Config{Coordinators: 1, Options: standby}, func(c *cluster.Cluster) {
		dump := changeEverything(c)
		epoch := c.Topology().Epoch
		c.Coordinators[0].Crash()
		c.RevertMetadata(dump)
		c.Must(c.Coordinators[0].RestartInOutage(c.Node("n1")))
		expect(c, "epoch", c.Engine().Cluster.View().Topology.Epoch, epoch)
		expect(c, "a tenant that was created again", getFrom(c, "again"), "second")
		expect(c, "a new tenant", getFrom(c, "new"), "v")
		expect(c, "a deleted tenant is gone", strings.Contains(getFrom(c, "deleted"), "tenant not found"), true)
		expect(c, "value", c.Get("k0"), "v")
		_, err := c.Engine().Tenants.CreateTenant(c.Context(), coord.TenantSpec{ID: "other", ReplicationFactor: 3})
		expectError(c, "create a tenant", err, coord.ErrMetadataUnavailable)
		_, err = c.Engine().Members.AddNode(c.Context(), c.NewNode().Registration())
		expectError(c, "add a node", err, coord.ErrMetadataUnavailable)
	}}.run(t)
}

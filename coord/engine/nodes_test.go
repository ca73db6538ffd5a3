package engine_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// renamed is a storage node that claims the id of another.
type renamed struct {
	coord.Replica
	id string
}

func (r renamed) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if req, ok := req.(coord.DescribeRequest); ok {
		who, err := coord.Ask(ctx, r.Replica, h, req)
		who.ID = r.id
		return who, err
	}
	return r.Replica.Ask(ctx, h, req)
}

func TestRebalance_Nodes(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		node := c.Node("n1").Registration()
		node.Port = 2
		epoch := e.Status(t.Context()).Epoch
		if _, err := e.Members.AddNode(t.Context(), node); err != nil || e.Status(t.Context()).Epoch != epoch {
			t.Errorf("the same node at a new address: %v, epoch %d, was %d", err, e.Status(t.Context()).Epoch, epoch)
		}
		states, err := e.Nodes(t.Context())
		if err != nil || len(states) != 3 || states[0].Port != 2 {
			t.Errorf("nodes %+v, %v", states, err)
		}
		if _, err := e.Members.RemoveNode(t.Context(), "n9", coord.Removal{}); !errors.Is(err, coord.ErrNodeNotFound) {
			t.Errorf("removal of an unknown node: %v", err)
		}
		if _, err := e.Members.RemoveNode(t.Context(), "n1", coord.Removal{}); !errors.Is(err, coord.ErrNodeInUse) {
			t.Errorf("removal below the replication factor: %v", err)
		}
		// The same data directory under another id would be counted twice.
		if _, err := e.Members.AddNode(t.Context(),
			coord.StorageNode{ID: "twin", Host: "n1", Port: 1, VirtualNodes: 1}); !errors.Is(err, coord.ErrNodeInUse) {
			t.Errorf("one data directory under two ids: %v", err)
		}
		put(t, e, "k", "v", coord.All)
		completed(t, e, c.Add(c.NewNode()))
		// A new disk under a known id must not vote until its data is rebuilt.
		wiped := c.NewNode()
		lost := c.Node("n2")
		wiped.Intercept(renamed{wiped.Store(), lost.ID})
		other := lost.Registration()
		other.Host = wiped.ID
		if _, err = e.Members.AddNode(t.Context(), other); !errors.Is(err, coord.ErrNodeInUse) {
			t.Errorf("another disk under the id of a node that is alive: %v", err)
		}
		lost.SetReach(cluster.Rejected)
		begun, err := e.Members.AddNode(t.Context(), other)
		if err != nil {
			t.Fatal(err)
		}
		completed(t, e, begun)
		if v, err := get(t, e, "k", coord.All); v != "v" || err != nil {
			t.Errorf("read at all once the disk is rebuilt: %q, %v", v, err)
		}
	})
}

// If too few nodes are left to rebuild a lost node's data, a forced removal is
// rejected, unless data loss is accepted. A removal that has already begun
// continues once data loss is accepted.
func TestRebalance_ForcedRemovalWithTooFewLeft(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 5)
		e := start(c, nil)
		for i := range 50 {
			put(t, e, fmt.Sprint(i), "v", coord.All)
		}
		force := func(node string, acceptLoss bool) (coord.Migration, error) {
			return e.Members.RemoveNode(t.Context(), node, coord.Removal{Force: true, AcceptLoss: acceptLoss})
		}
		// One node is lost, and a second one while the first one's data is
		// rebuilt.
		begun, release := beginForced(t, c, e, "n5")
		c.Node("n4").SetReach(cluster.Rejected)
		release()
		must.Eventually(t, "the removal waits for replicas", func() bool {
			now, err := e.Members.Migration(t.Context(), begun.ID)
			if err != nil || !now.EndedAt.IsZero() {
				t.Fatalf("forced removal with too few left: %s, waiting for %q, %v", now.Status, now.Waiting, err)
			}
			return strings.Contains(now.Waiting, "required replicas responded to the scan")
		})
		if _, err := force("n5", false); !errors.Is(err, coord.ErrMigrationConflict) {
			t.Errorf("forced again: %v", err)
		}
		if err := e.Members.CancelMigration(t.Context(), begun.ID); !errors.Is(err, coord.ErrMigrationConflict) {
			t.Errorf("cancel of a forced removal: %v", err)
		}
		epoch := e.Status(t.Context()).Epoch
		again, err := force("n5", true)
		if err != nil || again.ID != begun.ID {
			t.Fatalf("consent: migration %q, %v; want %q", again.ID, err, begun.ID)
		}
		if now := e.Status(t.Context()).Epoch; now <= epoch {
			t.Errorf("quorums have changed, the epoch has not: %d, was %d", now, epoch)
		}
		completed(t, e, begun)
		for i := range 50 { // nothing was lost, because one replica had it
			if v, err := get(t, e, fmt.Sprint(i), coord.Quorum); v != "v" || err != nil {
				t.Errorf("key %d once it is rebuilt: %q, %v", i, v, err)
			}
		}
		// One of the four members is known not to respond.
		c.Node("n3").SetReach(cluster.Rejected)
		if _, err := force("n4", false); !errors.Is(err, coord.ErrNodeInUse) ||
			!strings.Contains(err.Error(), "accept_data_loss") {
			t.Errorf("removal that could not end: %v", err)
		}
		if begun, err = force("n4", true); err != nil {
			t.Fatal(err)
		}
		completed(t, e, begun)
	})
}

// beginForced cuts a node off, starts its forced removal, and stops the copy
// before its first key, until release.
func beginForced(
	t *testing.T, c *cluster.Cluster, coordinator *engine.Coordinator, node string,
) (begun coord.Migration, release func()) {
	t.Helper()
	c.Node(node).SetReach(cluster.Rejected)
	release = hold(t, c.Nodes()...)
	begun, err := coordinator.Members.RemoveNode(t.Context(), node, coord.Removal{Force: true})
	if err != nil {
		t.Fatal(err)
	}
	c.AwaitStatus(begun, coord.MigrationInProgress)
	return begun, release
}

// If data loss is accepted during a copy, that copy must not be mistaken for a
// finished one.
func TestRebalance_ConsentWhileCopying(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 5)
		e := start(c, nil)
		for i := range 50 {
			put(t, e, fmt.Sprint(i), "v", coord.All)
		}
		begun, release := beginForced(t, c, e, "n5")
		if _, err := e.Members.RemoveNode(t.Context(), "n5", coord.Removal{Force: true, AcceptLoss: true}); err != nil {
			t.Fatal(err)
		}
		release()
		completed(t, e, begun)
		if ended, err := e.Members.Migration(t.Context(), begun.ID); err != nil || ended.Keys == 0 {
			t.Errorf("it ended after %d keys, %v", ended.Keys, err)
		}
	})
}

func TestRebalance_RebuildKnowsHowManyKeysItCopies(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		const keys = 100
		for i := range keys {
			put(t, e, fmt.Sprint(i), "value", coord.All)
		}
		var estimate atomic.Int64 // the first one
		n1 := c.Node("n1")
		n1.LoseDisk()
		store := n1.Store()
		scan := func(ctx context.Context, h coord.Header, r coord.ScanRequest) (coord.ScanPage, error) {
			m, _ := e.Members.RunningMigration()
			estimate.CompareAndSwap(0, m.Total)
			return coord.Ask(ctx, store, h, r)
		}
		n1.Intercept(cluster.Override(store, scan))
		completed(t, e, c.Add(n1))
		if got := estimate.Load(); got != keys {
			t.Errorf("the estimate is %d keys, want %d", got, keys)
		}
	})
}

type hangingAdvance struct{ coord.Replica }

func (r hangingAdvance) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if _, ok := req.(coord.RaiseGenerationRequest); ok {
		<-ctx.Done()
		return nil, fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, ctx.Err())
	}
	return r.Replica.Ask(ctx, h, req)
}

// One node that does not respond must not keep the generations of the others from being
// recorded, because older copies of their disks could not be recognised.
func TestCatalog_GenerationsAreRecordedBesideAHangingNode(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		n1 := c.Node("n1")
		n1.Intercept(hangingAdvance{n1.Store()})
		start(c, nil)
		must.Eventually(t, "the generations are recorded", func() bool {
			topology, err := c.Metadata.Topology(t.Context())
			return err == nil && len(topology.Nodes) == 3 && topology.Nodes[1].Generation > 0 &&
				topology.Nodes[2].Generation > 0
		})
	})
}

// A tenant's first writes need identified disks, also if a node of the configuration starts a little late.
func TestCatalog_NewClusterIsFoundedWithTheFirstTenant(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		// The late node is registered first, or it would join by a migration.
		e := c.AddCoordinator(nil).Engine()
		late := c.Nodes()[0]
		late.Crash()
		for _, n := range c.Nodes() {
			_, err := e.Members.RegisterNode(t.Context(), n.Registration())
			c.Must(err)
		}
		time.Sleep(time.Minute)
		late.Start()
		_, err := e.Tenants.CreateTenant(t.Context(), coord.TenantSpec{ID: cluster.Tenant, ReplicationFactor: 3})
		c.Must(err)
		if got := c.Topology(); got.Node(late.ID).UUID == "" || got.Founding() {
			t.Errorf("the topology lacks a disk: %+v", got)
		}
	})
}

func TestRebalance_AnotherWeightOfAMemberChangesNothing(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		node := c.Node("n1").Registration()
		node.VirtualNodes++
		node.Zone = "a"
		if _, err := e.Members.AddNode(t.Context(), node); !errors.Is(err, coord.ErrNodeInUse) {
			t.Errorf("got %v, want a refusal", err)
		}
		if after := c.Topology(); after.Node("n1").Zone != "" {
			t.Errorf("the zone has changed: %+v", after)
		}
	})
}

func TestRebalance_ReplicationFactorIsNotConfirmedWhileAMigrationChangesIt(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 4)
		e := start(c, nil)
		put(t, e, "k", "v", coord.All)
		c.Node("n4").SetReach(cluster.Rejected) // The migration cannot end without this node.
		begun := c.Resize(4)
		_, _, err := e.Members.SetReplicationFactor(t.Context(), cluster.Tenant, 3)
		if !errors.Is(err, coord.ErrMigrationConflict) || !strings.Contains(err.Error(), "cancel "+begun.ID) {
			t.Errorf("during the migration: %v", err)
		}

		c.Must(e.Members.CancelMigration(t.Context(), begun.ID))
		if _, _, err := e.Members.SetReplicationFactor(t.Context(), cluster.Tenant, 3); err != nil {
			t.Errorf("after its cancellation: %v", err)
		}
	})
}

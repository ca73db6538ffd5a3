package engine_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func TestCluster_Tenants(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		var hits, misses atomic.Int64
		e := start(c, func(o *engine.Options) {
			o.TenantTTL = time.Millisecond
			o.Events.TenantCache = func(hit bool) {
				if hit {
					hits.Add(1)
				} else {
					misses.Add(1)
				}
			}
		})
		_, err := e.KV.Write(t.Context(), coord.Free{}, coord.WriteRequest{Tenant: "nobody", Key: "k"})
		if !errors.Is(err, coord.ErrTenantNotFound) {
			t.Errorf("unknown tenant: %v", err)
		}
		for _, rf := range []int{0, 11, 4} {
			_, err := e.Tenants.CreateTenant(t.Context(), coord.TenantSpec{ID: "other", ReplicationFactor: rf})
			if !errors.Is(err, coord.ErrInvalidReplicationFactor) {
				t.Errorf("replication factor %d on three nodes: %v", rf, err)
			}
		}
		put(t, e, "k", "v", coord.Quorum)
		for _, rf := range []int{1, 3} {
			before, begun, err := e.Members.SetReplicationFactor(t.Context(), cluster.Tenant, rf)
			if err != nil || before.ReplicationFactor != 4-rf {
				t.Fatalf("replication factor %d: %+v, %v", rf, before, err)
			}
			completed(t, e, begun)
			if now, err := e.Tenants.Tenant(t.Context(), cluster.Tenant); err != nil || now.ReplicationFactor != rf {
				t.Errorf("after the change to %d the tenant has %d, %v", rf, now.ReplicationFactor, err)
			}
		}
		if v, err := get(t, e, "k", coord.All); v != "v" || err != nil {
			t.Errorf("after the replication factor went down and up: %q, %v", v, err)
		}
		// While metadata is unavailable, a cached tenant can still be used after
		// its TTL. The nodes confirm that another tenant does not exist.
		c.Coordinators[0].Metadata.Set(cluster.Rejected)
		for before := misses.Load(); misses.Load() == before; { // until its TTL has passed
			if _, err := get(t, e, "k", coord.Quorum); err != nil {
				t.Fatal(err)
			}
		}
		if v, err := get(t, e, "k", coord.Quorum); v != "v" || err != nil {
			t.Errorf("cached tenant without metadata: %q, %v", v, err)
		}
		_, err = e.Locks.Read(t.Context(), coord.Free{}, coord.ReadRequest{Tenant: "unseen", Key: "k"})
		if !errors.Is(err, coord.ErrTenantNotFound) {
			t.Errorf("unseen tenant without metadata: %v", err)
		}
		known, err := e.Tenants.Tenant(t.Context(), cluster.Tenant)
		if err != nil || known.ID != cluster.Tenant || known.ReplicationFactor != 3 {
			t.Errorf("what is known of a cached tenant without metadata: %+v, %v", known, err)
		}
		if _, err := e.Tenants.Tenant(t.Context(), "unseen"); !errors.Is(err, coord.ErrTenantNotFound) {
			t.Errorf("what is known of an unseen tenant without metadata: %v", err)
		}
		if misses.Load() == 0 {
			t.Error("no cache miss was reported")
		}
	})
}

func TestCluster_DeletedTenantIsGone(t *testing.T) {
	run(t, func(t *testing.T) {
		e := start(newCluster(t, 3), nil)
		put(t, e, "k", "v", coord.Quorum)
		if err := e.Tenants.DeleteTenant(t.Context(), cluster.Tenant); err != nil {
			t.Fatal(err)
		}
		if _, err := get(t, e, "k", coord.Quorum); !errors.Is(err, coord.ErrTenantNotFound) {
			t.Errorf("read of a deleted tenant: %v", err)
		}
	})
}

// A tenant's limits are known once the tenant was used, and follow changes.
func TestCluster_TenantLimits(t *testing.T) {
	run(t, func(t *testing.T) {
		e := start(newCluster(t, 3), nil)
		if _, known := e.Tenants.KnownTenant(cluster.Tenant); known {
			t.Error("the limits of a tenant that was not used are at hand")
		}
		operations := int64(7)
		for _, want := range []coord.TenantLimits{{}, {OperationsPerSecond: 7}} {
			put(t, e, "k", "v", coord.Quorum)
			must.Eventually(t, fmt.Sprintf("the limits are %+v", want), func() bool {
				got, known := e.Tenants.KnownTenant(cluster.Tenant)
				return known && got.Limits == want
			})
			_, err := e.Tenants.SetTenantLimits(t.Context(), cluster.Tenant,
				coord.LimitsChange{OperationsPerSecond: &operations})
			if err != nil {
				t.Fatal(err)
			}
		}
		_, err := e.Tenants.SetTenantLimits(t.Context(), "nobody", coord.LimitsChange{})
		if !errors.Is(err, coord.ErrTenantNotFound) {
			t.Errorf("limits of no tenant: %v", err)
		}
		fallback := coord.TenantLimits{OperationsPerSecond: 5, BytesPerSecond: 6}
		got := (coord.TenantLimits{OperationsPerSecond: coord.NoLimit, Concurrency: 3}).Or(fallback)
		if got != (coord.TenantLimits{OperationsPerSecond: coord.NoLimit, BytesPerSecond: 6, Concurrency: 3}) {
			t.Errorf("with a fallback the limits are %+v", got)
		}
	})
}

// The size of a tenant does not depend on its replication factor, on nodes that are
// down, or on earlier values.
func TestCluster_StoredSizes(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		if _, err := e.Tenants.CreateTenant(t.Context(),
			coord.TenantSpec{ID: "single", ReplicationFactor: 1}); err != nil {
			t.Fatal(err)
		}
		for _, tenant := range []string{cluster.Tenant, "single"} {
			for _, value := range []string{"a first value", "value"} {
				_, err := e.KV.Write(t.Context(), coord.Free{}, coord.WriteRequest{
					Tenant: tenant, Key: "key", Value: []byte(value), Level: coord.All,
				})
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		tenants, err := e.Tenants.Tenants(t.Context(), "", 10) // single comes first
		if err != nil {
			t.Fatal(err)
		}
		wantSizes := func(what string, want ...int64) {
			t.Helper()
			must.Eventually(t, what, func() bool { // the last replica may still write, or count its keys
				got, err := e.Cluster.StoredSizes(t.Context(), tenants)
				if err != nil && !errors.Is(err, coord.ErrNoQuorum) {
					t.Fatal(err)
				}
				return err == nil &&
					slices.EqualFunc(got.Usage, want, func(u coord.Usage, live int64) bool { return u.Live == live })
			})
		}
		wantSizes("both tenants have the size of their key and value", 8, 8)
		_, err = e.KV.Write(t.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: "single", Key: "key", Delete: true, Level: coord.All,
		})
		if err != nil {
			t.Fatal(err)
		}
		wantSizes("a deleted key has no size", 0, 8)
		c.Node("n1").SetReach(cluster.Rejected)
		wantSizes("the share of a node that is down is estimated", 0, 8)
		c.Node("n2").SetReach(cluster.Rejected)
		if got, err := e.Cluster.StoredSizes(t.Context(), tenants); !errors.Is(err, coord.ErrNoQuorum) {
			t.Errorf("with one node of three: %+v, %v", got, err)
		}
	})
}

// If a tenant is deleted and created again while its resize waits, it keeps
// its new replication factor.
func TestRebalance_ResizeOfARecreatedTenant(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 4)
		e := start(c, nil)
		put(t, e, "k", "v", coord.All)
		// A removal that cannot end keeps the resize waiting.
		for _, n := range c.Nodes() {
			n.Intercept(cluster.OnlyCatalog{Replica: n.Store()})
		}
		removal, err := e.Members.RemoveNode(t.Context(), "n4", coord.Removal{})
		if err != nil {
			t.Fatal(err)
		}
		_, resize, err := e.Members.SetReplicationFactor(t.Context(), cluster.Tenant, 2)
		if err != nil {
			t.Fatal(err)
		}
		if err := e.Tenants.DeleteTenant(t.Context(), cluster.Tenant); err != nil {
			t.Fatal(err)
		}
		if _, err := e.Tenants.CreateTenant(t.Context(),
			coord.TenantSpec{ID: cluster.Tenant, ReplicationFactor: 1}); err != nil {
			t.Fatal(err)
		}
		for _, n := range c.Nodes() {
			n.Intercept(n.Store())
		}
		completed(t, e, removal)
		must.Eventually(t, "the resize ends", func() bool {
			now, err := e.Members.Migration(t.Context(), resize.ID)
			if err != nil {
				t.Fatal(err)
			}
			if now.Status == coord.MigrationFailed &&
				now.Error != fmt.Sprintf("tenant %q was deleted", cluster.Tenant) {
				t.Fatalf("it failed because %s", now.Error)
			}
			return now.Status == coord.MigrationFailed
		})
		if shop, err := e.Tenants.Tenant(t.Context(), cluster.Tenant); err != nil || shop.ReplicationFactor != 1 {
			t.Errorf("the tenant that was made again: %+v, %v; want one replica", shop, err)
		}
	})
}

// A coordinator that does not know about a removal yet cannot create a tenant
// with more replicas than there are nodes.
func TestRebalance_CreationAfterARemovalElsewhere(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 4)
		e := start(c, nil)
		deaf := start(c, nil)
		begun, err := e.Members.RemoveNode(t.Context(), "n4", coord.Removal{})
		if err != nil {
			t.Fatal(err)
		}
		completed(t, e, begun)
		_, err = deaf.Tenants.CreateTenant(t.Context(), coord.TenantSpec{ID: "wide", ReplicationFactor: 4})
		if !errors.Is(err, coord.ErrInvalidReplicationFactor) {
			t.Errorf("four replicas on three nodes: %v", err)
		}
		if _, err := e.Tenants.Tenant(t.Context(), "wide"); !errors.Is(err, coord.ErrTenantNotFound) {
			t.Errorf("the tenant that was rejected: %v", err)
		}
		if _, err := deaf.Tenants.CreateTenant(t.Context(),
			coord.TenantSpec{ID: "fits", ReplicationFactor: 3}); err != nil {
			t.Errorf("three replicas on three nodes: %v", err)
		}
	})
}

// overtaken is a metadata store that creates a tenant just after a waiting
// removal was found to be possible.
type overtaken struct {
	coord.Metadata
	once sync.Once
	err  error
}

func (o *overtaken) ReplicationFactors(ctx context.Context) ([]int, error) {
	factors, err := o.Metadata.ReplicationFactors(ctx)
	topology, topologyErr := o.Metadata.Topology(ctx)
	if err == nil && topologyErr == nil && len(topology.Migrations) > 0 &&
		topology.Migrations[0].Status == coord.MigrationPending {
		o.once.Do(func() {
			_, o.err = o.Metadata.CreateTenant(ctx,
				coord.TenantSpec{ID: "wide", ReplicationFactor: 4}, 0)
		})
	}
	return factors, err
}

func TestRebalance_RemovalOvertakenByACreation(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 4)
		store := &overtaken{Metadata: c.Metadata}
		e := start(c, func(o *engine.Options) { o.Metadata = store })
		begun, err := e.Members.RemoveNode(t.Context(), "n4", coord.Removal{})
		if err != nil {
			t.Fatal(err)
		}
		must.Eventually(t, "the removal ends", func() bool {
			now, err := e.Members.Migration(t.Context(), begun.ID)
			if err != nil {
				t.Fatal(err)
			}
			if now.Status == coord.MigrationCompleted {
				t.Fatal("three nodes are left for a tenant with four replicas")
			}
			return now.Status == coord.MigrationFailed && strings.Contains(now.Error, "replication factor 4")
		})
		if store.err != nil {
			t.Fatal(store.err)
		}
		if topology, err := store.Topology(t.Context()); err != nil || topology.Members() != 4 {
			t.Errorf("%d members, %v; want 4", topology.Members(), err)
		}
	})
}

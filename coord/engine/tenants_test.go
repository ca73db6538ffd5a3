package engine_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

func TestTenants(t *testing.T) {
	cluster := newCluster(t, 3)
	var hits, misses atomic.Int64
	c := cluster.start(t, "c1", func(o *engine.Options) {
		o.TenantTTL = time.Millisecond
		o.Events.TenantCache = func(hit bool) {
			if hit {
				hits.Add(1)
			} else {
				misses.Add(1)
			}
		}
	})
	if _, err := c.Write(t.Context(), coord.WriteRequest{Tenant: "nobody", Key: "k"}); !errors.Is(err, coord.ErrTenantNotFound) {
		t.Errorf("unknown tenant: %v", err)
	}
	for _, rf := range []int{0, 11, 4} {
		if _, err := c.CreateTenant(t.Context(), "t", rf); !errors.Is(err, coord.ErrInvalidReplicationFactor) {
			t.Errorf("replication factor %d on three nodes: %v", rf, err)
		}
	}
	put(t, c, "k", "v", coord.Quorum)
	for _, rf := range []int{1, 3} {
		before, begun, err := c.SetReplicationFactor(t.Context(), "shop", rf)
		if err != nil || before.ReplicationFactor != 4-rf {
			t.Fatalf("replication factor %d: %+v, %v", rf, before, err)
		}
		completed(t, c, begun)
		if now, err := c.Tenant(t.Context(), "shop"); err != nil || now.ReplicationFactor != rf {
			t.Errorf("after the change to %d the tenant has %d, %v", rf, now.ReplicationFactor, err)
		}
	}
	if v, err := get(t, c, "k", coord.All); v != "v" || err != nil {
		t.Errorf("after the replication factor went down and up: %q, %v", v, err)
	}
	// While metadata is unavailable, a cached tenant can still be used after
	// its TTL. Other tenants cannot be loaded.
	cluster.metadata.Close()
	for before := misses.Load(); misses.Load() == before; { // until its TTL has passed
		if _, err := get(t, c, "k", coord.Quorum); err != nil {
			t.Fatal(err)
		}
	}
	if v, err := get(t, c, "k", coord.Quorum); v != "v" || err != nil {
		t.Errorf("cached tenant without metadata: %q, %v", v, err)
	}
	if _, err := c.Read(t.Context(), coord.ReadRequest{Tenant: "unseen", Key: "k"}); !errors.Is(err, coord.ErrMetadataUnavailable) {
		t.Errorf("unseen tenant without metadata: %v", err)
	}
	if known, err := c.Tenant(t.Context(), "shop"); err != nil || known.ID != "shop" || known.ReplicationFactor != 3 {
		t.Errorf("what is known of a cached tenant without metadata: %+v, %v", known, err)
	}
	if _, err := c.Tenant(t.Context(), "unseen"); !errors.Is(err, coord.ErrMetadataUnavailable) {
		t.Errorf("what is known of an unseen tenant without metadata: %v", err)
	}
	if misses.Load() == 0 {
		t.Error("no cache miss was reported")
	}
}

func TestDeletedTenantIsGone(t *testing.T) {
	c := newCluster(t, 3).start(t, "c1", nil)
	put(t, c, "k", "v", coord.Quorum)
	if err := c.DeleteTenant(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	if _, err := get(t, c, "k", coord.Quorum); !errors.Is(err, coord.ErrTenantNotFound) {
		t.Errorf("read of a deleted tenant: %v", err)
	}
}

// A tenant's limits are known once the tenant was used, and follow changes.
func TestTenantLimits(t *testing.T) {
	c := newCluster(t, 3).start(t, "c1", nil)
	if _, known := c.KnownTenant("shop"); known {
		t.Error("the limits of a tenant that was not used are at hand")
	}
	operations := int64(7)
	for _, want := range []coord.TenantLimits{{}, {OperationsPerSecond: 7}} {
		put(t, c, "k", "v", coord.Quorum)
		for end := time.Now().Add(10 * time.Second); ; time.Sleep(time.Millisecond) {
			if got, known := c.KnownTenant("shop"); known && got.Limits == want {
				break
			} else if time.Now().After(end) {
				t.Fatalf("limits are %+v, %v; want %+v", got, known, want)
			}
		}
		if _, err := c.SetTenantLimits(t.Context(), "shop", coord.LimitsChange{OperationsPerSecond: &operations}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := c.SetTenantLimits(t.Context(), "nobody", coord.LimitsChange{}); !errors.Is(err, coord.ErrTenantNotFound) {
		t.Errorf("limits of no tenant: %v", err)
	}
	fallback := coord.TenantLimits{OperationsPerSecond: 5, BytesPerSecond: 6}
	if got := (coord.TenantLimits{OperationsPerSecond: coord.NoLimit, Concurrency: 3}).Or(fallback); got != (coord.TenantLimits{OperationsPerSecond: coord.NoLimit, BytesPerSecond: 6, Concurrency: 3}) {
		t.Errorf("with a fallback the limits are %+v", got)
	}
}

// The size of a tenant does not depend on its replication factor, on nodes that are
// down, or on earlier values.
func TestStoredSizes(t *testing.T) {
	cluster := newCluster(t, 3)
	c := cluster.start(t, "c1", nil)
	if _, err := c.CreateTenant(t.Context(), "single", 1); err != nil {
		t.Fatal(err)
	}
	for _, tenant := range []string{"shop", "single"} {
		for _, value := range []string{"a first value", "value"} {
			if _, err := c.Write(t.Context(), coord.WriteRequest{Tenant: tenant, Key: "key", Value: []byte(value), Level: coord.All}); err != nil {
				t.Fatal(err)
			}
		}
	}
	tenants, err := c.Tenants(t.Context(), "", 10)
	if err != nil {
		t.Fatal(err)
	}
	wantSizes := func(what string, want ...int64) {
		t.Helper()
		until(t, what, func() bool { // the last replica may still write, or count its keys
			got, err := c.StoredSizes(t.Context(), tenants)
			if err != nil && !errors.Is(err, coord.ErrNoQuorum) {
				t.Fatal(err)
			}
			return err == nil && !got.Above && slices.Equal(got.Bytes, want)
		})
	}
	wantSizes("both tenants have the size of their key and value", 8, 8)
	if _, err := c.Write(t.Context(), coord.WriteRequest{Tenant: "single", Key: "key", Delete: true, Level: coord.All}); err != nil {
		t.Fatal(err)
	}
	wantSizes("a deleted key has no size", 8, 0)
	down := error(coord.ErrReplicaUnavailable)
	cluster.nodes["storage-1"].down.Store(&down)
	wantSizes("the share of a node that is down is estimated", 8, 0)
	cluster.nodes["storage-2"].down.Store(&down)
	if got, err := c.StoredSizes(t.Context(), tenants); !errors.Is(err, coord.ErrNoQuorum) {
		t.Errorf("with one node of three: %+v, %v", got, err)
	}
}

// If a tenant is deleted and created again while its resize waits, it keeps
// its new replication factor.
func TestResizeOfATenantThatWasMadeAgain(t *testing.T) {
	cluster := newCluster(t, 4)
	c := cluster.start(t, "c1", nil)
	put(t, c, "k", "v", coord.All)
	// A removal that cannot end keeps the resize waiting.
	cut := errors.New("it is not there")
	for _, id := range []string{"storage-1", "storage-2", "storage-3"} {
		cluster.nodes[id].down.Store(&cut)
	}
	removal, err := c.RemoveNode(t.Context(), "storage-4", coord.Removal{})
	if err != nil {
		t.Fatal(err)
	}
	_, resize, err := c.SetReplicationFactor(t.Context(), "shop", 2)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.DeleteTenant(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	if _, err := c.CreateTenant(t.Context(), "shop", 1); err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{"storage-1", "storage-2", "storage-3"} {
		cluster.nodes[id].down.Store(nil)
	}
	completed(t, c, removal)
	eventually(t, "the resize ends", func() bool {
		now, err := c.Migration(t.Context(), resize.ID)
		if err != nil {
			t.Fatal(err)
		}
		if now.Status == coord.MigrationFailed && now.Error != `tenant "shop" was deleted` {
			t.Fatalf("it failed because %s", now.Error)
		}
		return now.Status == coord.MigrationFailed
	})
	if shop, err := c.Tenant(t.Context(), "shop"); err != nil || shop.ReplicationFactor != 1 {
		t.Errorf("the tenant that was made again: %+v, %v; want one replica", shop, err)
	}
}

// A coordinator that does not know about a removal yet cannot create a tenant
// with more replicas than there are nodes.
func TestCreationAfterARemovalElsewhere(t *testing.T) {
	cluster := newCluster(t, 4)
	c := cluster.start(t, "c1", nil)
	deaf := cluster.startLate(t, "c2", 0)
	begun, err := c.RemoveNode(t.Context(), "storage-4", coord.Removal{})
	if err != nil {
		t.Fatal(err)
	}
	completed(t, c, begun)
	if _, err := deaf.CreateTenant(t.Context(), "wide", 4); !errors.Is(err, coord.ErrInvalidReplicationFactor) {
		t.Errorf("four replicas on three nodes: %v", err)
	}
	if _, err := c.Tenant(t.Context(), "wide"); !errors.Is(err, coord.ErrTenantNotFound) {
		t.Errorf("the tenant that was refused: %v", err)
	}
	if _, err := deaf.CreateTenant(t.Context(), "fits", 3); err != nil {
		t.Errorf("three replicas on three nodes: %v", err)
	}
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
	if topology, topologyErr := o.Metadata.Topology(ctx); err == nil && topologyErr == nil && len(topology.Migrations) > 0 && topology.Migrations[0].Status == coord.MigrationPending {
		o.once.Do(func() { _, o.err = o.Metadata.CreateTenant(ctx, "wide", 4, 0) })
	}
	return factors, err
}

func TestRemovalOvertakenByACreation(t *testing.T) {
	cluster := newCluster(t, 4)
	store := &overtaken{Metadata: cluster.metadata}
	c := cluster.start(t, "c1", func(o *engine.Options) { o.Metadata = store })
	begun, err := c.RemoveNode(t.Context(), "storage-4", coord.Removal{})
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "the removal ends", func() bool {
		now, err := c.Migration(t.Context(), begun.ID)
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
}

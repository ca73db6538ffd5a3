package conformance

import (
	"errors"
	"slices"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

func (c *replicaCase) catalog(req coord.CatalogRequest) coord.CatalogResponse {
	c.t.Helper()
	resp, err := ask(c, req)
	if err != nil {
		c.t.Fatalf("catalog: %v", err)
	}
	return resp
}

func topologyAt(epoch uint64) coord.TopologyID {
	return coord.TopologyID{Cluster: "ours", Epoch: epoch, Version: epoch, Ring: epoch}
}

// adopt offers the replica a topology.
func (c *replicaCase) adopt(epoch uint64, topology string) {
	c.t.Helper()
	c.catalog(coord.CatalogRequest{TopologyID: topologyAt(epoch), Topology: []byte(topology)})
}

func (c *replicaCase) wantTopology(epoch uint64, topology string) {
	c.t.Helper()
	if got := c.catalog(coord.CatalogRequest{}); got.Epoch != epoch || string(got.Topology) != topology {
		c.t.Errorf("got epoch %d and topology %q, want %d and %q", got.Epoch, got.Topology, epoch, topology)
	}
}

func topologyOnlyAdvances(c *replicaCase) {
	c.open()
	c.catalog(coord.CatalogRequest{
		TopologyID: coord.TopologyID{Cluster: "unused", Epoch: 1, Version: 9}, Topology: []byte("unused"),
	})
	c.adopt(3, "three")
	c.apply("t", "k", version(now(), "c1", "v"))
	for _, id := range []coord.TopologyID{
		{Cluster: "ours", Epoch: 2, Version: 9, Ring: 2},
		{Cluster: "ours", Epoch: 3, Version: 2, Ring: 3},
		{Cluster: "ours", Epoch: 3, Version: 9, Ring: 4},
		{Cluster: "theirs", Epoch: 9, Version: 9, Ring: 9},
	} {
		got := c.catalog(coord.CatalogRequest{TopologyID: id, Topology: []byte("other")})
		if got.TopologyID != topologyAt(3) || string(got.Topology) != "three" {
			c.t.Errorf("after %+v the replica holds %+v, %q", id, got.TopologyID, got.Topology)
		}
	}
	later := coord.TopologyID{Cluster: "ours", Epoch: 3, Version: 4, Ring: 3}
	got := c.catalog(coord.CatalogRequest{TopologyID: later, Topology: []byte("later")})
	if got.TopologyID != later || got.Topology != nil {
		c.t.Errorf("after a later version the replica holds %+v, and sends %q", got.TopologyID, got.Topology)
	}
	if d := c.describe(); d.Cluster != "ours" {
		c.t.Errorf("the replica belongs to cluster %q", d.Cluster)
	}
	for _, req := range []coord.CatalogRequest{
		{NodeID: "other"}, {UUID: "other"}, {Limit: coord.MaxCatalogPage + 1}, {Tenants: []coord.TenantRecord{{}}},
	} {
		if _, err := ask(c, req); err == nil {
			c.t.Errorf("%+v is accepted", req)
		}
	}
}

func revocations(t *testing.T, m *metadataTest) {
	h := m.open(t)
	for _, before := range []int64{1 << 32, 1<<32 + 2, 1<<32 + 1} {
		if err := h.Revoke(m.ctx, coord.Revocation{Subject: "a", Before: before}); err != nil {
			t.Fatal(err)
		}
	}
	lost := coord.Revocation{Tenant: "a", Before: 7}.Record()
	restoration := coord.Restoration{Topology: coord.Topology{Version: 1}, Tenants: []coord.TenantRecord{lost}}
	if err := h.Restore(m.ctx, restoration); err != nil {
		t.Fatal(err)
	}
	wantRecords(t, m, h, "", 10, coord.Revocation{Subject: "a", Before: 1<<32 + 2}.Record(), lost)
	if keyspaces, err := h.DeletedKeyspaces(m.ctx, "", 10); err != nil || len(keyspaces) > 0 {
		t.Errorf("keyspaces to purge: got %q, %v, want none", keyspaces, err)
	}
}

func tentativeTenant(t *testing.T, m *metadataTest) {
	h := m.open(t)
	created, err := h.CreateTenant(m.ctx, coord.TenantSpec{ID: "a", ReplicationFactor: 3, Tentative: true}, 0)
	want := created.Record()
	if err != nil || !want.Tentative() {
		t.Fatalf("got %+v, %v, want a tentative record", want, err)
	}
	commit := func(r coord.TenantRecord) {
		if err := h.CommitTenant(m.ctx, r); err != nil {
			t.Fatal(err)
		}
		wantRecords(t, m, h, "", 10, want)
	}
	commit(coord.TenantRecord{ID: "a", Generation: 1})
	commit(coord.TenantRecord{ID: "a", PartitionBy: ring.ByTag})
	want.UpdatedAt = want.CreatedAt
	commit(created.Record())

	changed, err := h.SetTenantLimits(m.ctx, "a", coord.LimitsChange{})
	if err != nil {
		t.Fatal(err)
	}
	want = changed.Record()
	commit(created.Record())
}

func tenantRecordsOnlyAdvance(c *replicaCase) {
	c.open()
	c.adopt(1, "one")
	c.apply("a", "k", version(now(), "c1", "v"))
	c.apply("orphan", "k", version(now(), "c1", "v"))
	first := coord.TenantRecord{
		ID: "a", ReplicationFactor: 3, Since: 1, CreatedAt: 5, UpdatedAt: 6, Limits: coord.TenantLimits{Concurrency: 7},
		PartitionBy: ring.ByTag, Frozen: true, Audit: true,
		State: coord.TenantState{
			Closed: true, Restore: coord.RestoreState{Origin: "o", Restored: "b1", Reopens: true, Moment: 1, Newest: 2},
			Undone: coord.UndonePeriods{1: {From: 1, To: 2, Until: 3}}, ClosedForUndo: "u1", BegunUndo: "u2",
		},
	}
	want := []coord.TenantRecord{
		first, {ID: "b", Generation: 1, Deleted: true}, {ID: "c", Generation: 1, ReplicationFactor: 1},
	}
	c.catalog(coord.CatalogRequest{TopologyID: topologyAt(1), Tenants: []coord.TenantRecord{want[2], want[1], first}})
	c.catalog(coord.CatalogRequest{TopologyID: topologyAt(1), Tenants: []coord.TenantRecord{
		{ID: "a", ReplicationFactor: 1, UpdatedAt: 9, PartitionBy: ring.ByTag},
		{ID: "b", Generation: 1, ReplicationFactor: 3, Since: 9},
		{ID: "c", Deleted: true},
	}})
	c.catalog(coord.CatalogRequest{
		TopologyID: coord.TopologyID{Cluster: "theirs"}, Tenants: []coord.TenantRecord{{ID: "a", Deleted: true}},
	})
	check := func() {
		c.t.Helper()
		got := c.catalog(coord.CatalogRequest{Limit: coord.MaxCatalogPage})
		if !slices.Equal(got.Tenants, want) ||
			got.Checksum != want[0].Checksum()^want[1].Checksum()^want[2].Checksum() {
			c.t.Errorf("got %+v with checksum %x, want %+v", got.Tenants, got.Checksum, want)
		}
		if got := c.catalog(coord.CatalogRequest{From: "aa", Limit: 1}); !slices.Equal(got.Tenants, want[1:2]) {
			c.t.Errorf("the page from aa is %+v", got.Tenants)
		}
	}
	check()
	if _, err := ask(c, coord.SizesRequest{}); err == nil { // it has counted its keys
		if got := c.catalog(coord.CatalogRequest{}).Unrecorded; !slices.Equal(got, []string{"orphan"}) {
			c.t.Errorf("keyspaces without a record: %q", got)
		}
		got := c.catalog(coord.CatalogRequest{Limit: coord.MaxCatalogPage}).Unrecorded
		if !slices.Equal(got, []string{"orphan"}) {
			c.t.Errorf("keyspaces without a record, on the last page: %q", got)
		}
	}
	c.r = c.suite.Reopen(c.t, c.r)
	check()
}

func wantRecords(t *testing.T, m *metadataTest, h coord.Metadata, from string, limit int, want ...coord.TenantRecord) {
	t.Helper()
	if got, err := h.TenantRecords(m.ctx, from, limit); err != nil || !slices.Equal(got, want) {
		t.Errorf("%d records from %q: got %+v, %v, want %+v", limit, from, got, err, want)
	}
}

func tenantRecords(t *testing.T, m *metadataTest) {
	h := m.open(t)
	for _, id := range []string{"B", "c"} {
		mustCreate(t, m, h, id, 1)
		if err := h.DeleteTenant(m.ctx, id); err != nil {
			t.Fatal(err)
		}
	}
	a := mustCreate(t, m, h, "a", 3)
	c := mustCreate(t, m, h, "c", 2)
	deleted := coord.TenantRecord{ID: "B", Deleted: true}
	wantRecords(t, m, h, "", 10, deleted, a.Record(), c.Record())
	wantRecords(t, m, h, "B", 2, deleted, a.Record())
	wantRecords(t, m, h, "b", 10, c.Record())
	limited, err := h.SetTenantLimits(m.ctx, "a", coord.LimitsChange{Concurrency: new(int64(5))})
	if err != nil || !limited.Record().After(a.Record()) {
		t.Errorf("after a change of limits the record is %+v, %v; before it was %+v", limited.Record(), err, a.Record())
	}
}

func restoreCatalog(t *testing.T, m *metadataTest) {
	h := m.open(t)
	old := step(t, m, h, nil)
	kept := mustCreate(t, m, h, "kept", 3)
	mustCreate(t, m, h, "deleted", 3)
	mustCreate(t, m, h, "again", 3)
	records := []coord.TenantRecord{
		{ID: "again", Generation: 2, ReplicationFactor: 1, Since: 4, CreatedAt: 5, UpdatedAt: 6},
		{ID: "deleted", Deleted: true},
		{ID: "kept", ReplicationFactor: 5},
		{
			ID:                "new",
			ReplicationFactor: 2,
			Limits: coord.TenantLimits{
				OperationsPerSecond: 1, BytesPerSecond: 2, Concurrency: 3, StoredBytes: 4,
			},
		},
	}
	r := coord.Restoration{
		Replaces: old.Version + 1, Topology: coord.Topology{Cluster: "ours", Version: 9, Epoch: 7}, Tenants: records,
	}
	if err := h.Restore(m.ctx, r); !errors.Is(err, coord.ErrMigrationConflict) {
		t.Errorf("restore over another version: %v", err)
	}
	wantRecords(t, m, h, "new", 1)
	r.Replaces = old.Version
	if err := h.Restore(m.ctx, r); err != nil {
		t.Fatal(err)
	}
	wantTopology(t, m, "restored", r.Topology, h)
	wantRecords(t, m, h, "", 10, records[0], records[1], kept.Record(), records[3])
	want := []string{"again", coord.TenantKeyspace("again", 1), "deleted"}
	if got, err := h.DeletedKeyspaces(m.ctx, "", 10); err != nil || !slices.Equal(got, want) {
		t.Errorf("deleted keyspaces: got %q, %v, want %q", got, err, want)
	}
	if got := mustCreate(t, m, h, "deleted", 3); got.Keyspace != coord.TenantKeyspace("deleted", 1) {
		t.Errorf("the next tenant has keyspace %q", got.Keyspace)
	}
}

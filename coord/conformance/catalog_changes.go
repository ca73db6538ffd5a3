package conformance

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

// fullLog returns as many records as a log of changes holds, sorted by id.
func fullLog() (records []coord.TenantRecord) {
	for i := range coord.MaxCatalogPage {
		records = append(records, coord.TenantRecord{ID: fmt.Sprintf("t%04d", i), ReplicationFactor: 1})
	}
	return records
}

func recordsSinceChecksum(c *replicaCase) {
	c.open()
	c.adopt(1, "one")
	offer := func(records ...coord.TenantRecord) uint64 {
		return c.catalog(coord.CatalogRequest{TopologyID: topologyAt(1), Tenants: records}).Checksum
	}
	want := func(since uint64, known bool, records ...coord.TenantRecord) {
		c.t.Helper()
		got := c.catalog(coord.CatalogRequest{ChangedSince: &since})
		if got.OnlyChanges != known || !slices.Equal(got.Tenants, records) {
			c.t.Errorf("got %t and %d records, want %t and %d", got.OnlyChanges, len(got.Tenants), known, len(records))
		}
	}

	kept := coord.TenantRecord{ID: "kept", ReplicationFactor: 1}
	deleted := coord.TenantRecord{ID: "deleted", Deleted: true}
	first := offer(kept, coord.TenantRecord{ID: "deleted", ReplicationFactor: 1})
	second := offer(deleted)
	want(0, true, deleted, kept)
	want(first, true, deleted)
	want(second, true)
	want(second+1, false)

	offer(fullLog()...)
	want(first, false)
	want(second, true, fullLog()...)
}

func changedRecords(t *testing.T, m *metadataTest) {
	h := m.open(t)
	want := func(since coord.ChangePosition, complete bool, records ...coord.TenantRecord) coord.ChangePosition {
		t.Helper()
		got, err := h.ChangedRecords(m.ctx, since)
		if err != nil || got.Complete != complete || !slices.Equal(got.Records, records) {
			t.Fatalf("got %+v, %v, want %t and %+v", got, err, complete, records)
		}
		return got.End
	}
	for _, id := range []string{"deleted", "kept", "limited"} {
		mustCreate(t, m, h, id, 1)
	}
	none := want(coord.ChangePosition{}, false)
	topology := step(t, m, h, func(s *coord.TopologyStep) { s.Next.Epoch = coord.ClusterVersion4.FirstEpoch() })
	first := want(none, false)
	want(first, true)

	created := mustCreate(t, m, h, "created", 3)
	limited, err := h.SetTenantLimits(m.ctx, "limited", coord.LimitsChange{Concurrency: new(int64(5))})
	if err := errors.Join(err, h.DeleteTenant(m.ctx, "deleted")); err != nil {
		t.Fatal(err)
	}
	second := want(first, true, created.Record(), coord.TenantRecord{ID: "deleted", Deleted: true}, limited.Record())
	want(coord.ChangePosition{Number: first.Number, Nonce: first.Nonce + 1}, false)

	revocation := coord.Revocation{Subject: "s", Before: 1 << 32}
	if err := h.Revoke(m.ctx, revocation); err != nil {
		t.Fatal(err)
	}
	third := want(second, true, revocation.Record())

	topology.Version++
	err = h.Restore(m.ctx, coord.Restoration{Replaces: topology.Version - 1, Topology: topology, Tenants: fullLog()})
	if err != nil {
		t.Fatal(err)
	}
	want(second, false)
	want(third, true, fullLog()...)
}

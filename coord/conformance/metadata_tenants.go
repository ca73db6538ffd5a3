package conformance

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
)

func createTenant(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	before := time.Now().Truncate(time.Second)
	tenant := mustCreate(t, m, a, "shop", 5)
	if tenant.ID != "shop" || tenant.ReplicationFactor != 5 || tenant.Keyspace != "shop" {
		t.Errorf("created %+v, want shop, in the keyspace shop, with replication factor 5", tenant)
	}
	if tenant.Since != 0 || tenant.AsOf != 0 {
		t.Errorf("created before the first epoch: since epoch %d, as of epoch %d", tenant.Since, tenant.AsOf)
	}
	if tenant.CreatedAt.Before(before) || tenant.CreatedAt.After(time.Now()) || tenant.CreatedAt.Nanosecond() != 0 {
		t.Errorf("created at %v, want a whole second between %v and now", tenant.CreatedAt, before)
	}
	if !tenant.UpdatedAt.Equal(tenant.CreatedAt) {
		t.Errorf("a new tenant was created at %v and updated at %v, want the same", tenant.CreatedAt, tenant.UpdatedAt)
	}
	wantTenant(t, m, tenant, a, b)
	for _, h := range []coord.Metadata{a, b} {
		got, err := h.CreateTenant(m.ctx, coord.TenantSpec{ID: "shop", ReplicationFactor: 1}, 0)
		wantErr(t, "create it again", err, coord.ErrTenantExists)
		if got != (coord.Tenant{}) {
			t.Errorf("create it again: got %+v with the error, want nothing", got)
		}
	}
	wantTenant(t, m, tenant, a, b)
}

func createTenantConcurrently(t *testing.T, m *metadataTest) {
	handles := []coord.Metadata{m.open(t), m.open(t)}
	const callers = 12
	created := make([]coord.Tenant, callers)
	errs := concurrently(callers, func(i int) (err error) {
		created[i], err = handles[i%2].CreateTenant(m.ctx,
			coord.TenantSpec{ID: "contended", ReplicationFactor: i + 1}, 0)
		return err
	})
	winner := -1
	for i, err := range errs {
		switch {
		case err != nil:
			wantErr(t, "a loser", err, coord.ErrTenantExists)
		case winner >= 0:
			t.Errorf("callers %d and %d both created the tenant", winner, i)
		default:
			winner = i
		}
	}
	if winner < 0 {
		t.Fatalf("nobody created the tenant: %v", errs)
	}
	if created[winner].ReplicationFactor != winner+1 {
		t.Errorf("caller %d was told %+v, want its own replication factor %d", winner, created[winner], winner+1)
	}
	wantTenant(t, m, created[winner], handles...)
}

func tenantNotFound(t *testing.T, m *metadataTest) {
	h := m.open(t)
	mustCreate(t, m, h, "there", 3)
	for _, id := range []string{"", "not there", "ther", "there ", "THERE", "ther%"} {
		_, err := h.Tenant(m.ctx, id)
		wantErr(t, fmt.Sprintf("tenant %q", id), err, coord.ErrTenantNotFound)
		deleted := h.DeleteTenant(m.ctx, id)
		wantErr(t, fmt.Sprintf("delete %q", id), deleted, coord.ErrTenantNotFound)
		for _, err := range []error{err, deleted} {
			if errors.Is(err, coord.ErrMetadataUnavailable) {
				t.Errorf("tenant %q: a response must not pass for the lack of one: %v", id, err)
			}
		}
	}
	wantKeyspaces(t, m, "what was not there was deleted", nil, h)
}

func deleteTenant(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	mustCreate(t, m, a, "shop", 5)
	other := mustCreate(t, m, a, "other", 3)
	if err := b.DeleteTenant(m.ctx, "shop"); err != nil {
		t.Fatal(err)
	}
	for _, h := range []coord.Metadata{a, b} {
		_, err := h.Tenant(m.ctx, "shop")
		wantErr(t, "tenant after its deletion", err, coord.ErrTenantNotFound)
		wantErr(t, "delete it again", h.DeleteTenant(m.ctx, "shop"), coord.ErrTenantNotFound)
	}
	wantTenant(t, m, other, a, b)
	again := mustCreate(t, m, a, "shop", 2)
	late := guard.With(m.ctx, guard.Keyspace("shop"))
	wantErr(t, "a late deletion of the former tenant", b.DeleteTenant(late, "shop"), coord.ErrTenantNotFound)
	wantTenant(t, m, again, a, b)
	if again.ReplicationFactor != 2 || !again.UpdatedAt.Equal(again.CreatedAt) {
		t.Errorf("created again: %+v, want a new tenant", again)
	}
	wantTenant(t, m, again, a, b)
}

func tenantIDsAreDistinct(t *testing.T, m *metadataTest) {
	h := m.open(t)
	for i, id := range oddIDs {
		mustCreate(t, m, h, id, i+1)
	}
	for i, id := range oddIDs {
		if tenant, err := h.Tenant(m.ctx, id); err != nil || tenant.ID != id || tenant.ReplicationFactor != i+1 {
			t.Errorf("tenant %q: got %+v, %v; want its replication factor %d", id, tenant, err, i+1)
		}
	}
}

func tenantPages(t *testing.T, m *metadataTest) {
	h := m.open(t)
	list := func(after string, limit int) []string {
		t.Helper()
		tenants, err := h.Tenants(m.ctx, after, limit)
		if err != nil {
			t.Fatalf("tenants after %q, at most %d: %v", after, limit, err)
		}
		ids := make([]string, len(tenants))
		for i, tenant := range tenants {
			ids[i] = tenant.ID
			wantTenant(t, m, tenant, h)
		}
		return ids
	}
	if got := list("", 10); len(got) != 0 {
		t.Errorf("an empty store lists %q", got)
	}
	want := sortedOddIDs(t)
	shuffled := slices.Clone(want)
	for i := range shuffled { // any order except the sorted one
		j := (i * 7) % len(shuffled)
		shuffled[i], shuffled[j] = shuffled[j], shuffled[i]
	}
	for _, id := range shuffled {
		mustCreate(t, m, h, id, 3)
	}
	for _, limit := range []int{1, 3, len(want), len(want) + 1, math.MaxInt32} {
		var got []string
		for after := ""; ; after = got[len(got)-1] {
			page := list(after, limit)
			if len(page) > limit {
				t.Fatalf("a page of at most %d has %d tenants", limit, len(page))
			}
			if len(page) == 0 {
				break
			}
			got = append(got, page...)
			if len(got) > len(want) {
				break
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("pages of %d list %q, want %q", limit, got, want)
		}
	}
	if got := list("", 0); len(got) != 0 {
		t.Errorf("a page of at most 0 has %q", got)
	}
	if got := list("a!", 2); !slices.Equal(got, []string{"aB", "ab"}) {
		t.Errorf("after an id that does not exist: %q, want aB and ab", got)
	}
	if err := h.DeleteTenant(m.ctx, "aB"); err != nil {
		t.Fatal(err)
	}
	if got := list("aB", 1); !slices.Equal(got, []string{"ab"}) {
		t.Errorf("after an id that was deleted: %q, want ab", got)
	}
}

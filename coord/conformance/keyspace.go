package conformance

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

// wantKeyspaces checks which deleted keyspaces every handle returns.
func wantKeyspaces(t *testing.T, m *metadataTest, what string, want []string, handles ...coord.Metadata) {
	t.Helper()
	for i, h := range handles {
		if got, err := h.DeletedKeyspaces(m.ctx, "", math.MaxInt32); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: handle %d lists the deleted spaces %q, %v; want %q", what, i, got, err, want)
		}
	}
}

// tenantKeyspaces checks that no two tenants ever have the same keyspace, and
// that deleted ones are listed until they are forgotten.
func tenantKeyspaces(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	wantKeyspaces(t, m, "new store", nil, a, b)
	const generations = 12
	var want []string
	for generation := range uint64(generations) {
		shop := mustCreate(t, m, a, "shop", 3)
		if keyspace := coord.TenantKeyspace("shop", generation); shop.Keyspace != keyspace {
			t.Errorf("after %d were deleted the keyspace is %q, want %q", generation, shop.Keyspace, keyspace)
		}
		wantTenant(t, m, shop, a, b)
		if err := b.DeleteTenant(m.ctx, "shop"); err != nil {
			t.Fatal(err)
		}
		want = append(want, shop.Keyspace)
	}
	// Generations are counted for each id.
	for _, id := range sortedOddIDs(t) {
		if tenant := mustCreate(t, m, a, id, 3); tenant.Keyspace != id {
			t.Errorf("the first tenant %q has the keyspace %q", id, tenant.Keyspace)
		}
		if err := a.DeleteTenant(m.ctx, id); err != nil {
			t.Fatal(err)
		}
		want = append(want, id)
	}
	slices.Sort(want)
	wantKeyspaces(t, m, "deleted", want, a, b)
	for _, limit := range []int{1, 3, len(want), len(want) + 1} {
		var got []string
		for after := ""; len(got) <= len(want); after = got[len(got)-1] {
			page, err := b.DeletedKeyspaces(m.ctx, after, limit)
			if err != nil || len(page) > limit {
				t.Fatalf("a page of at most %d: %q, %v", limit, page, err)
			}
			if len(page) == 0 {
				break
			}
			got = append(got, page...)
		}
		if !slices.Equal(got, want) {
			t.Errorf("pages of %d list %q, want %q", limit, got, want)
		}
	}
	for _, limit := range []int{0, -1} {
		if got, err := a.DeletedKeyspaces(m.ctx, "", limit); len(got) != 0 || err != nil {
			t.Errorf("a page of at most %d: %q, %v", limit, got, err)
		}
	}
	// Forgetting a keyspace that never existed, or was not deleted, has no
	// effect.
	here := mustCreate(t, m, a, "here", 3)
	for _, keyspace := range []string{"", "here", "SHOP", "sho%"} {
		if err := a.ForgetKeyspace(m.ctx, keyspace); err != nil {
			t.Errorf("forget %q: %v", keyspace, err)
		}
	}
	wantTenant(t, m, here, a, b)
	wantKeyspaces(t, m, "nothing was forgotten", want, a, b)
	for _, keyspace := range []string{want[3], "shop", want[3]} {
		if err := b.ForgetKeyspace(m.ctx, keyspace); err != nil {
			t.Fatal(err)
		}
	}
	want = slices.DeleteFunc(slices.Clone(want), func(s string) bool { return s == want[3] || s == "shop" })
	wantKeyspaces(t, m, "two were forgotten", want, a, b)
	if shop := mustCreate(t, m, b, "shop", 3); shop.Keyspace != coord.TenantKeyspace("shop", generations) {
		t.Errorf("a forgotten keyspace is used again, or %q is", shop.Keyspace)
	}
}

// tenantKeyspacesConcurrently creates and deletes tenants with the same id at the
// same time.
func tenantKeyspacesConcurrently(t *testing.T, m *metadataTest) {
	handles := []coord.Metadata{m.open(t), m.open(t)}
	var mu sync.Mutex
	var created []string
	deleted := 0
	for _, err := range concurrently(8, func(i int) error {
		h := handles[i%2]
		for range 12 {
			if i < 4 {
				tenant, err := h.CreateTenant(m.ctx, coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 0)
				if err == nil {
					mu.Lock()
					created = append(created, tenant.Keyspace)
					mu.Unlock()
				} else if !errors.Is(err, coord.ErrTenantExists) {
					return err
				}
				continue
			}
			err := h.DeleteTenant(m.ctx, "shop")
			if err == nil {
				mu.Lock()
				deleted++
				mu.Unlock()
			} else if !errors.Is(err, coord.ErrTenantNotFound) {
				return err
			}
		}
		return nil
	}) {
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := handles[0].DeleteTenant(m.ctx, "shop"); err == nil {
		deleted++
	} else if !errors.Is(err, coord.ErrTenantNotFound) {
		t.Fatal(err)
	}
	want := make([]string, deleted)
	for i := range want {
		want[i] = coord.TenantKeyspace("shop", uint64(i))
	}
	slices.Sort(want)
	slices.Sort(created)
	if !slices.Equal(created, want) {
		t.Errorf("the tenants that were created had the spaces %q, want %q", created, want)
	}
	wantKeyspaces(t, m, fmt.Sprintf("%d were deleted", deleted), want, handles...)
}

package engine_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ring"
)

func TestKeysAcrossNodes(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 5)
		e := start(c, nil)
		want := map[string]bool{}
		for i := range 300 {
			key := fmt.Sprintf("user:%d", i)
			put(t, e, key, "v", coord.All)
			want[key] = true
			put(t, e, fmt.Sprintf("cart:%d", i), "v", coord.All)
		}
		for i := range 50 {
			key := fmt.Sprintf("user:%d", i)
			if _, err := e.KV.Write(t.Context(), coord.WriteRequest{Tenant: cluster.Tenant, Key: key, Delete: true, Level: coord.All}); err != nil {
				t.Fatal(err)
			}
			delete(want, key)
		}
		for _, limit := range []int{7, 1000} {
			got := map[string]bool{}
			for after := (*coord.Cursor)(nil); ; {
				page, err := e.Keys(t.Context(), coord.KeysRequest{Tenant: cluster.Tenant, Prefix: "user:", After: after, Limit: limit})
				if err != nil {
					t.Fatal(err)
				}
				for _, key := range page.Keys {
					if got[key] || !want[key] {
						t.Errorf("limit %d: %s is listed twice or should not be", limit, key)
					}
					got[key] = true
				}
				if page.Next == nil {
					break
				}
				after = page.Next
			}
			if len(got) != len(want) {
				t.Errorf("limit %d: %d keys, want %d", limit, len(got), len(want))
			}
		}
	})
}

// TestKeysOfARecreatedTenant lists the keys of a tenant whose id belonged to
// a deleted tenant. It must get each of its own keys once, and no others.
func TestKeysOfARecreatedTenant(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		for i := range 40 {
			put(t, e, fmt.Sprintf("before:%d", i), "v", coord.All)
		}
		if err := e.Tenants.DeleteTenant(t.Context(), cluster.Tenant); err != nil {
			t.Fatal(err)
		}
		if _, err := e.Tenants.CreateTenant(t.Context(), cluster.Tenant, 3); err != nil {
			t.Fatal(err)
		}
		want := map[string]bool{}
		for i := range 20 {
			key := fmt.Sprintf("after:%d", i)
			put(t, e, key, "v", coord.All)
			want[key] = true
		}
		for _, limit := range []int{1, 7, 1000} {
			got := map[string]bool{}
			for after := (*coord.Cursor)(nil); ; {
				page, err := e.Keys(t.Context(), coord.KeysRequest{Tenant: cluster.Tenant, After: after, Limit: limit})
				if err != nil {
					t.Fatal(err)
				}
				for _, key := range page.Keys {
					if got[key] || !want[key] {
						t.Fatalf("limit %d: %s is listed twice or should not be", limit, key)
					}
					got[key] = true
				}
				if page.Next == nil {
					break
				}
				if key := page.Next.Key; key != "" && (page.Next.Keyspace != cluster.Tenant || !want[key]) {
					t.Fatalf("limit %d: the page ends at %+v", limit, *page.Next)
				}
				after = page.Next
			}
			if len(got) != len(want) {
				t.Errorf("limit %d: %d keys, want %d", limit, len(got), len(want))
			}
		}
	})
}

// TestPagePositionsHideOtherTenants checks pages that end at another tenant's key. The
// tenant may only learn on which side of its own keys that key is.
func TestPagePositionsHideOtherTenants(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		coordinator := start(c, nil)
		put(t, coordinator, "mine", "v", coord.All)
		var ends []coord.Position
		for _, tenant := range []string{"a", cluster.Tenant, cluster.Tenant + "\x012", cluster.Tenant + "x"} {
			for _, key := range []string{"", "secret"} {
				ends = append(ends, coord.Position{Token: 5, Keyspace: tenant, Key: key})
			}
		}
		for i := range ends {
			end := &ends[i]
			for _, node := range c.Nodes() {
				node.Intercept(scanner{node.Store(), func(context.Context, coord.ScanRequest) (coord.ScanPage, error) {
					return coord.ScanPage{Next: end}, nil
				}})
			}
			page, err := coordinator.Keys(t.Context(), coord.KeysRequest{Tenant: cluster.Tenant, After: new(coord.Cursor), Limit: 10})
			if err != nil || page.Next == nil {
				t.Fatalf("%+v: %+v, %v", *end, page, err)
			}
			next := page.Next.Position
			switch {
			case end.Keyspace == cluster.Tenant:
				if next != *end {
					t.Errorf("its own %+v is reported as %+v", *end, next)
				}
			case next.Key != "" || next.Token != end.Token || next.Keyspace != "" && next.Keyspace != cluster.Tenant+"\x00":
				t.Errorf("%+v is reported as %+v", *end, next)
			case next.Compare(coord.Position{Token: 5, Keyspace: cluster.Tenant}) != end.Compare(coord.Position{Token: 5, Keyspace: cluster.Tenant}):
				t.Errorf("%+v is reported as %+v, on the other side of the tenant", *end, next)
			}
		}
	})
}

func TestListingOfManyNodes(t *testing.T) {
	run(t, func(t *testing.T) {
		const nodes, limit = 24, 24
		c := newCluster(t, nodes)
		var sent, continued atomic.Int64
		var failing atomic.Bool
		var from atomic.Pointer[coord.Cursor] // of the page
		for _, n := range c.Nodes() {
			store := n.Store()
			n.Intercept(scanner{store, func(ctx context.Context, r coord.ScanRequest) (coord.ScanPage, error) {
				page, err := store.Scan(ctx, r)
				if r.Prefix == "" { // maintenance
					return page, err
				}
				if r.After != nil && (from.Load() == nil || *r.After != from.Load().Position) {
					if continued.Add(1); failing.Load() {
						return coord.ScanPage{}, coord.ErrReplicaUnavailable
					}
				}
				sent.Add(int64(len(page.Items)))
				return page, err
			}})
		}
		e := start(c, nil)
		// Half of the keys are so close together that a few nodes have whole pages.
		var want []string
		for i := 0; len(want) < 40*limit; i++ {
			if key := fmt.Sprint("k", i); len(want)%2 == 0 || ring.KeyToken(cluster.Tenant, key) < 1<<56 {
				put(t, e, key, "value", coord.All)
				want = append(want, key)
			}
		}
		slices.Sort(want)
		list := func() (pages int) {
			t.Helper()
			var keys []string
			for ; pages == 0 || from.Load() != nil; pages++ {
				page, err := e.Keys(t.Context(), coord.KeysRequest{Tenant: cluster.Tenant, Prefix: "k", After: from.Load(), Limit: limit})
				if err != nil {
					t.Fatal(err)
				}
				keys = append(keys, page.Keys...)
				from.Store(page.Next)
			}
			if slices.Sort(keys); !slices.Equal(keys, want) {
				t.Errorf("%d keys are listed, want each of %d once", len(keys), len(want))
			}
			return pages
		}
		if pages := list(); pages != len(want)/limit || continued.Load() == 0 {
			t.Errorf("%d pages with %d continued scans, want %d full ones", pages, continued.Load(), len(want)/limit)
		}
		if perKey := int(sent.Load()) / len(want); perKey > nodes/2 {
			t.Errorf("the nodes sent %d keys for each one that was listed", perKey)
		}
		failing.Store(true)
		list()
	})
}

func TestListedValuesAreBounded(t *testing.T) {
	run(t, func(t *testing.T) {
		const keys, most = 400, 512<<10 + coord.ShortValueBytes
		e, value := start(newCluster(t, 3), nil), strings.Repeat("v", coord.ShortValueBytes)
		for i := range keys {
			put(t, e, fmt.Sprint(i), value, coord.All)
		}
		values := 0
		for request := (coord.KeysRequest{Tenant: cluster.Tenant, Limit: keys, Values: true}); ; {
			page, err := e.Keys(t.Context(), request)
			if bytes := len(page.Values) * len(value); err != nil || bytes > most {
				t.Fatalf("a page has values of %d bytes, want at most %d: %v", bytes, most, err)
			}
			values += len(page.Values)
			if request.After = page.Next; page.Next == nil {
				break
			}
		}
		if values != keys {
			t.Errorf("the pages have %d values, want %d", values, keys)
		}
	})
}

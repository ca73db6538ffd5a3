package catalog

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
)

// A backup takes a tenant that is not listed for deleted. But the store can lose a row without a trace in its log,
// which the periodic comparison then misses. So each page of a listing is checked against the nodes' records.

// storedTenants is Reader.Tenants with the metadata store. Reading the topology first exposes a lost store.
func (c *Catalog) storedTenants(ctx context.Context, after string, limit int) ([]coord.Tenant, error) {
	t, err := c.Topology(ctx)
	if err = cmp.Or(err, c.leads.checkFounded(&t)); err != nil || limit <= 0 {
		return nil, err
	}
	page, err := c.fence.Tenants(ctx, after, limit)
	if err != nil {
		return nil, err
	}

	for _, id := range c.memory.missingFrom(page, after, len(page) == limit) {
		// The tenant may just have changed. Otherwise the comparison restores the store.
		r, err := c.compare(ctx, scope{tenant: id}, brief)
		if err != nil {
			return nil, err
		}
		latest, err := r.stored.tenant(id)
		if err != nil {
			continue // The tenant's deletion is recorded.
		}
		if at, listed := findTenant(page, id); listed {
			page[at] = latest
		} else {
			page = slices.Insert(page, at, latest)
		}
	}
	return page[:min(limit, len(page))], nil
}

// missingFrom returns the ids of the remembered tenants that a page omits, or has in an older form.
// A page that is not full stands for all ids above after.
func (m *memory) missingFrom(page []coord.Tenant, after string, full bool) (ids []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, known := range m.seen.tenants {
		if known.Deleted || id <= after || (full && id > page[len(page)-1].ID) {
			continue
		}
		if at, listed := findTenant(page, id); !listed || known.After(page[at].Record()) {
			ids = append(ids, id)
		}
	}
	return ids
}

func findTenant(page []coord.Tenant, id string) (at int, found bool) {
	return slices.BinarySearchFunc(page, id, func(t coord.Tenant, id string) int { return strings.Compare(t.ID, id) })
}

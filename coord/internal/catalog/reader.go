package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Reader reads tenants from the metadata store, or from a majority of the storage nodes if the store does not respond.
// If neither responds, the error wraps coord.ErrNoQuorum. Migrations and drops of keys use the Catalog
// instead, because they must also see changes that were never acknowledged. Reader is safe for concurrent use.
type Reader struct{ catalog *Catalog }

// Reader returns the reads that need no metadata store.
func (c *Catalog) Reader() Reader { return Reader{c} }

// storeWait is how long a read waits for the metadata store before asking the storage nodes.
const storeWait = 300 * time.Millisecond

// The lookup timeouts are for the read of one tenant from the nodes. Like any request, the read waits for a restart.
var lookup = timeouts{time.Second, brief.stragglers}

// read returns the result of fromStore, or else what pick finds among the records in s that a majority holds.
func read[T any](
	ctx context.Context, c *Catalog, s scope, fromStore func(context.Context) (T, error), pick func(*state) (T, error),
) (T, error) {
	ask := func(limit time.Duration) (result T, final bool, err error) {
		bounded, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		result, err = fromStore(bounded)
		down := errors.Is(err, coord.ErrMetadataUnavailable)
		if down && ctx.Err() == nil && !errors.Is(err, coord.ErrDiverged) {
			c.outage.Store(true) // Further reads skip the store until AcquireLease succeeds.
		}
		return result, !down && bounded.Err() == nil, err
	}
	if !c.outage.Load() {
		if result, final, err := ask(storeWait); final {
			return result, err
		}
	}
	p := lookup
	if s.all {
		p = decisive
	}
	held, failure := c.fromNodes(ctx, s, p)
	if failure == nil {
		return pick(&held.stored)
	}
	// The store may be back, or merely slow.
	result, _, err := ask(thorough.majority)
	if errors.Is(err, coord.ErrMetadataUnavailable) && !errors.Is(err, coord.ErrDiverged) &&
		errors.Is(failure, coord.ErrNoQuorum) {
		err = fmt.Errorf("the metadata store does not respond, and neither do enough storage nodes: %w", failure)
	}
	return result, err
}

// RefreshTopology calls fromStore, which must apply the metadata store's topology. If the store does not respond,
// Options.Learned gets the topology of a majority of the nodes instead.
func (r Reader) RefreshTopology(ctx context.Context, fromStore func(context.Context) error) error {
	_, err := read(ctx, r.catalog, onlyTopology,
		func(ctx context.Context) (any, error) { return nil, fromStore(ctx) },
		func(*state) (any, error) { return nil, nil })
	return err
}

// tenant returns the tenant that the record of an id describes at the epoch of s, or ErrTenantNotFound.
func (s *state) tenant(id string) (coord.Tenant, error) {
	r := s.tenants[id]
	if r.ID == "" || r.Deleted {
		return coord.Tenant{}, fmt.Errorf("%w: %q", coord.ErrTenantNotFound, id)
	}
	for i := range s.topology.Migrations {
		r = resized(r, &s.topology.Migrations[i])
	}
	t := r.Tenant()
	t.AsOf = s.topology.Epoch
	return t, nil
}

// resized returns r with the replication factor that m has given to the tenant. The nodes may have received the
// topology that completes m, but not yet the tenant's new record.
func resized(r coord.TenantRecord, m *coord.Migration) coord.TenantRecord {
	if m.Kind == coord.MigrationResize && m.Status == coord.MigrationCompleted &&
		m.Tenant == r.ID && r.Since <= m.LastJoint() &&
		r.Covers(m.Keyspace) && !r.Deletes(m.Keyspace) {
		r.ReplicationFactor = m.To
		r.Since = m.LastJoint() + 1
	}
	return r
}

// existing returns the tenants whose ids are higher than after, sorted by id.
func (s *state) existing(after string) (tenants []coord.Tenant) {
	for _, r := range s.beyond(new(state)) {
		if r.ID > after && !r.Deleted {
			t, _ := s.tenant(r.ID) // The tenant exists.
			tenants = append(tenants, t)
		}
	}
	return tenants
}

// UsableTenant returns a tenant whose keys may be read and written: the storage nodes have the tenant's record, and no
// node that responded has a later record. The error is ErrTenantNotFound only if a majority confirms the absence.
func (r Reader) UsableTenant(ctx context.Context, id string) (coord.Tenant, error) {
	t, err := r.tenant(ctx, id, r.catalog.usableTenant)
	if err == nil && t.Record().Tentative() {
		return coord.Tenant{}, incompleteError(id) // The record was read from the nodes.
	}
	return t, err
}

// Tenant is like coord.TenantStore.Tenant.
func (r Reader) Tenant(ctx context.Context, id string) (coord.Tenant, error) {
	return r.tenant(ctx, id, r.catalog.storedTenant)
}

func (r Reader) tenant(
	ctx context.Context, id string, fromStore func(context.Context, string) (coord.Tenant, error),
) (coord.Tenant, error) {
	return read(ctx, r.catalog, scope{tenant: id},
		func(ctx context.Context) (coord.Tenant, error) { return fromStore(ctx, id) },
		func(s *state) (coord.Tenant, error) { return s.tenant(id) })
}

// Tenants is like coord.TenantStore.Tenants, but omits no tenant that this coordinator or a responding node knows.
func (r Reader) Tenants(ctx context.Context, after string, limit int) ([]coord.Tenant, error) {
	_ = r.catalog.readFromNodes(ctx, brief) // Tenants can be listed while the nodes are down.
	return read(ctx, r.catalog, everything,
		func(ctx context.Context) ([]coord.Tenant, error) { return r.catalog.storedTenants(ctx, after, limit) },
		func(s *state) ([]coord.Tenant, error) {
			tenants := s.existing(after)
			return tenants[:min(max(limit, 0), len(tenants))], nil
		})
}

// ReplicationFactors is like Catalog.ReplicationFactors.
func (r Reader) ReplicationFactors(ctx context.Context) ([]int, error) {
	return read(ctx, r.catalog, everything, r.catalog.ReplicationFactors, func(s *state) (factors []int, _ error) {
		for _, t := range s.existing("") {
			factors = append(factors, t.ReplicationFactor)
		}
		if len(r.catalog.Stats().Unrecorded) > 0 {
			factors = append(factors, UnrecordedFactor)
		}
		slices.Sort(factors)
		return slices.Compact(factors), nil
	})
}

// Record returns the record of a keyspace's tenant id, or the zero record. Record does no I/O if
// the keyspace is known to be deleted.
func (r Reader) Record(ctx context.Context, keyspace string) (coord.TenantRecord, error) {
	s := scope{tenant: coord.TenantOfKeyspace(keyspace)}
	if seen, _ := r.catalog.memory.tenant(s.tenant); seen.Deletes(keyspace) {
		return seen, nil
	}
	records, err := read(ctx, r.catalog, s, func(ctx context.Context) (map[string]coord.TenantRecord, error) {
		return s.list(ctx, r.catalog.fence.TenantRecords)
	}, func(held *state) (map[string]coord.TenantRecord, error) { return held.tenants, nil })
	return records[s.tenant], err
}

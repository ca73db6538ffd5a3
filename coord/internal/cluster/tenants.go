package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/catalog"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// Tenant reads a tenant from the metadata store or the nodes, or fails with ErrTenantNotFound. If neither responds,
// Tenant returns the cached copy. Tenant does not ask the guard of ctx, so that callers can share a call.
func (t *Tenants) Tenant(ctx context.Context, id string) (coord.Tenant, error) {
	tenant, err := t.read(ctx, id)
	if err == nil {
		// A failure must not keep an operator from a repair. The result leads to no keys, because it is not cached.
		_ = t.awaitRevocations(ctx, &tenant)
	}
	return tenant, err
}

func (t *Tenants) read(ctx context.Context, id string) (coord.Tenant, error) {
	known, cached := t.cache.GetIfPresent(id)
	if !cached {
		tenant, err := t.catalog.Reader().Tenant(ctx, id)
		if err != nil {
			err = cmp.Or(t.view.Load().MetadataLost(), err)
		}
		return tenant, err
	}
	bounded, cancel := context.WithTimeout(ctx, protocol.RequestStragglerWait)
	defer cancel()
	tenant, err := t.catalog.Reader().Tenant(bounded, id)
	if errors.Is(err, coord.ErrMetadataUnavailable) || errors.Is(err, coord.ErrNoQuorum) {
		return *known.tenant, nil
	}
	return tenant, err
}

// Tenants lists at most limit tenants whose ids are higher than after, sorted by id.
func (t *Tenants) Tenants(ctx context.Context, after string, limit int) ([]coord.Tenant, error) {
	tenants, err := t.catalog.Reader().Tenants(ctx, after, limit)
	if len(tenants) == 0 && after == "" {
		// An empty list is an error if the metadata store has lost its data, or a backup would silently be empty.
		err = cmp.Or(err, t.view.Load().MetadataLost())
	}
	return tenants, err
}

// CreateTenant creates a tenant. The error is ErrTenantExists if the id is taken, ErrInvalidRequest if it is reserved,
// and ErrInvalidReplicationFactor if there are too few nodes.
func (t *Tenants) CreateTenant(ctx context.Context, spec coord.TenantSpec) (coord.Tenant, error) {
	// Keys that have lost the record of their tenant can be reached only under their old id, even if it is reserved.
	if err := coord.CheckNewTenantID(spec.ID); err != nil && !t.hasUnrecordedKeys(spec.ID) {
		return coord.Tenant{}, err
	}

	spec.Tentative = true
	for attempt := 1; ; attempt++ {
		v := t.view.Load()
		if err := v.CheckReplicationFactor(spec.ReplicationFactor); err != nil {
			if attempt == 1 && t.refreshView(ctx) == nil {
				continue // Another coordinator may just have founded the cluster.
			}
			if s := t.catalog.Stats(); v.Ring.Len() == 0 {
				err = cmp.Or(s.Fenced, s.NotFounded, err)
			}
			return coord.Tenant{}, err
		}
		tenant, err := t.catalog.CreateTenant(ctx, spec, v.Topology.Epoch, func(keyspace string) error {
			return t.checkUnrecordedKeys(ctx, v, spec, keyspace)
		})
		if errors.Is(err, coord.ErrMigrationConflict) && attempt < changeAttempts {
			// The topology has changed, perhaps in the number of nodes, so it is reloaded before the next attempt.
			if err := t.refreshView(ctx); err != nil {
				return coord.Tenant{}, err
			}
			continue
		}
		if err == nil {
			t.cache.Invalidate(spec.ID)
			t.awaitFounding(ctx)
			if tenant.Keyspace != spec.ID {
				// Coordinators may still write to the former tenant, whose deletion may be waiting.
				err = t.publish(ctx, spec.ID, nil)
			}
		}
		return tenant, err
	}
}

// hasUnrecordedKeys reports whether storage nodes are known to hold keys of an id that no tenant has.
func (t *Tenants) hasUnrecordedKeys(id string) bool {
	isOfID := func(keyspace string) bool { return coord.TenantOfKeyspace(keyspace) == id }
	return slices.ContainsFunc(t.catalog.Stats().Unrecorded, isOfID)
}

// awaitFounding gives a new cluster the time to identify its disks and to name its idempotency store. Otherwise any
// disk could take a tenant's first writes, and coordinators with different stores could both apply one request.
func (t *Tenants) awaitFounding(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 3*learnInterval)
	defer cancel()
	for v := t.view.Load(); v.Topology.Founding() && ctx.Err() == nil; v = t.view.Load() {
		select {
		case <-v.Superseded():
		case <-ctx.Done():
		}
	}
}

// DeleteTenant deletes a tenant, or returns ErrTenantNotFound. Requests for the tenant then fail on every
// reachable coordinator. The tenant's data is removed in the background.
func (t *Tenants) DeleteTenant(ctx context.Context, id string) error {
	return t.publish(ctx, id, t.catalog.DeleteTenant(ctx, id))
}

// Serves reports whether t's replication factor fits v's ring: t must have been read after the last change of any
// replication factor that v knows, and v's epoch must be at least Tenant.Since.
func (v *View) Serves(t *coord.Tenant) bool {
	return t.AsOf >= v.Topology.TenantsEpoch && t.Since <= v.Topology.Epoch
}

// Peek returns a tenant if it is cached and fresh.
func (t *Tenants) Peek(id string) (*coord.Tenant, bool) { return t.ifFresh(id) }

// Resolve returns the tenant that Await returns.
func (t *Tenants) Resolve(ctx context.Context, id string) (*coord.Tenant, error) {
	_, tenant, err := t.Await(ctx, id, time.Time{})
	return tenant, err
}

// CheckReplicationFactor returns ErrInvalidReplicationFactor unless there are enough
// members for rf, before and after the change in progress.
func (v *View) CheckReplicationFactor(rf int) error {
	if rf < 1 || rf > coord.MaxReplicationFactor {
		return fmt.Errorf("%w: %d, want 1 to %d", coord.ErrInvalidReplicationFactor, rf, coord.MaxReplicationFactor)
	}
	nodes := v.Ring.Len()
	if v.Next != nil {
		nodes = min(nodes, v.Next.Len())
	}
	if rf > nodes {
		return fmt.Errorf("%w: %d, but there are %d active nodes", coord.ErrInvalidReplicationFactor, rf, nodes)
	}
	return nil
}

// SetTenantLimits changes a tenant's limits for all coordinators and returns
// the changed tenant, or ErrTenantNotFound.
func (t *Tenants) SetTenantLimits(ctx context.Context, id string, change coord.LimitsChange) (coord.Tenant, error) {
	tenant, err := t.catalog.SetTenantLimits(ctx, id, change)
	return tenant, t.publish(ctx, id, err)
}

// KnownTenant returns the cached copy of a tenant, without I/O. The copy may have outlived its TTL, but not its lease.
func (t *Tenants) KnownTenant(id string) (tenant coord.Tenant, known bool) {
	cached, known := t.cache.GetIfPresent(id)
	if !known || !t.leased(cached, t.clock.Now()) {
		return coord.Tenant{}, false
	}
	return *cached.tenant, true
}

// OfKeyspace returns the tenant that a keyspace belongs to. The result is nil only if the tenant's deletion is
// recorded. If the metadata store has no record at all, the result is a stand-in (see coord.Tenant.Unrecorded).
func (t *Tenants) OfKeyspace(ctx context.Context, v *View, keyspace string) (*coord.Tenant, error) {
	id := coord.TenantOfKeyspace(keyspace)
	tenant, ok := t.ifFresh(id)
	if !ok || !v.Serves(tenant) {
		// Background work visits all tenants. Loading each would burden the store, and push busy ones out of the cache.
		r, epoch, confirmed := t.catalog.Confirmed(ctx, id, v.Topology.TenantsEpoch, t.options.TenantTTL)
		if confirmed && r.Deletes(keyspace) {
			return nil, nil
		}
		tenant = new(r.Tenant())
		tenant.AsOf = epoch
		ok = confirmed && r.Covers(keyspace)
	}
	if !ok || !v.Serves(tenant) {
		var err error
		tenant, err = t.Cached(ctx, id, v.Topology.TenantsEpoch)
		if errors.Is(err, coord.ErrTenantNotFound) {
			return t.orphan(ctx, keyspace)
		}
		if err != nil {
			return nil, err
		}
	}
	if tenant.Keyspace != keyspace {
		if tenant.Record().Deletes(keyspace) {
			return nil, nil
		}
		t.cache.Invalidate(id) // The cached tenant has another keyspace, and may have been deleted and created again.
		return t.orphan(ctx, keyspace)
	}
	if !v.Serves(tenant) {
		return nil, fmt.Errorf("%w: the ring has changed", coord.ErrMigrationConflict)
	}
	return tenant, nil
}

// orphan handles a keyspace whose tenant OfKeyspace has not found: the result is nil if the tenant was deleted,
// and a stand-in tenant if there is no record of the keyspace.
func (t *Tenants) orphan(ctx context.Context, keyspace string) (*coord.Tenant, error) {
	ctx, cancel := context.WithTimeout(ctx, BackgroundTimeout)
	defer cancel()
	switch r, err := t.catalog.Reader().Record(ctx, keyspace); {
	case err != nil, r.Deletes(keyspace):
		return nil, err
	case r.Covers(keyspace):
		return nil, fmt.Errorf("%w: tenant %q has just been created", coord.ErrMigrationConflict, r.ID)
	}
	return &coord.Tenant{
		ID: coord.TenantOfKeyspace(keyspace), Keyspace: keyspace,
		ReplicationFactor: catalog.UnrecordedFactor, Unrecorded: true,
	}, nil
}

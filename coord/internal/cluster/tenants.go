package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/catalog"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/mutant"
)

// Tenant reads a tenant from the metadata store. If that does not respond, it
// returns the last known state. It fails with ErrTenantNotFound.
func (c *Cluster) Tenant(ctx context.Context, id string) (coord.Tenant, error) {
	known, cached := c.KnownTenant(id)
	if !cached {
		return c.catalog.Tenant(ctx, id)
	}
	bounded, cancel := context.WithTimeout(ctx, protocol.RequestPatience)
	defer cancel()
	t, err := c.catalog.Tenant(bounded, id)
	if errors.Is(err, coord.ErrMetadataUnavailable) {
		return known, nil
	}
	return t, err
}

// Tenants lists at most limit tenants whose ids are higher than after, sorted
// by id.
func (c *Cluster) Tenants(ctx context.Context, after string, limit int) ([]coord.Tenant, error) {
	return c.catalog.Tenants(ctx, after, limit)
}

// CreateTenant creates a tenant. It fails with ErrTenantExists, or with
// ErrInvalidReplicationFactor if there are too few nodes.
func (c *Cluster) CreateTenant(ctx context.Context, id string, replicationFactor int) (coord.Tenant, error) {
	for attempt := 1; ; attempt++ {
		v := c.view.Load()
		if err := v.CheckReplicationFactor(replicationFactor); err != nil {
			return coord.Tenant{}, err
		}
		t, err := c.catalog.CreateTenant(ctx, id, replicationFactor, v.Topology.Epoch)
		if errors.Is(err, coord.ErrMigrationConflict) && attempt < changeAttempts {
			// The number of nodes may have changed.
			if err := c.Refresh(ctx); err != nil {
				return coord.Tenant{}, err
			}
			continue
		}
		if err == nil {
			c.tenants.cache.Invalidate(id)
		}
		return t, err
	}
}

// DeleteTenant deletes a tenant, or returns ErrTenantNotFound. Requests for
// the tenant fail at once on this coordinator. Its data is removed in the
// background.
func (c *Cluster) DeleteTenant(ctx context.Context, id string) error {
	defer c.tenants.cache.Invalidate(id) // it may be deleted in spite of an error
	return c.catalog.DeleteTenant(ctx, id)
}

// Serves reports whether a tenant may be used in a view. The tenant must have
// been read after the last change of any replication factor, and the view must
// not be older than the tenant's own.
func (v *View) Serves(t *coord.Tenant) bool {
	if mutant.Planted == mutant.StaleFactor {
		return true
	}
	return t.AsOf >= v.Topology.TenantsEpoch && t.Since <= v.Topology.Epoch
}

// ReadyTenant returns a tenant and a view that serves it, if both are in memory.
func (c *Cluster) ReadyTenant(id string) (*View, *coord.Tenant, bool) {
	t, ok := c.tenants.ready(id)
	v := c.view.Load()
	return v, t, ok && v.Serves(t)
}

// AwaitTenant loads a tenant and a view that serves it. It waits until due at
// the latest.
func (c *Cluster) AwaitTenant(ctx context.Context, id string, due time.Time) (*View, *coord.Tenant, error) {
	if !due.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, due)
		defer cancel()
	}
	for {
		v := c.view.Load()
		c.tenants.carry(id, &v.Topology)
		t, err := c.tenants.get(ctx, id, v.Topology.TenantsEpoch)
		if err != nil {
			return nil, nil, err
		}
		if v.Serves(t) {
			return v, t, nil
		}
		// The tenant belongs to a newer topology than this coordinator knows.
		if err := c.Refresh(ctx); err != nil {
			return nil, nil, err
		}
		if now := c.view.Load(); now == v {
			return nil, nil, fmt.Errorf("%w: tenant %q belongs to epoch %d, but the known topology to epoch %d", coord.ErrMetadataUnavailable, id, t.Since, v.Topology.Epoch)
		}
	}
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
func (c *Cluster) SetTenantLimits(ctx context.Context, id string, change coord.LimitsChange) (coord.Tenant, error) {
	defer c.tenants.cache.Invalidate(id)
	return c.catalog.SetTenantLimits(ctx, id, change)
}

// KnownTenant returns a tenant if it is cached, even if it may have changed. It does
// no I/O.
func (c *Cluster) KnownTenant(id string) (t coord.Tenant, known bool) {
	cached, known := c.tenants.cache.GetIfPresent(id)
	if !known {
		return coord.Tenant{}, false
	}
	return *cached.tenant, true
}

// TenantOf returns the tenant that a keyspace belongs to. It returns nil only if the deletion
// of that tenant is recorded, and a stand-in (see coord.Tenant.Unrecorded) if nothing is.
func (c *Cluster) TenantOf(ctx context.Context, v *View, keyspace string) (*coord.Tenant, error) {
	id := coord.TenantOfKeyspace(keyspace)
	t, ok := c.tenants.ready(id)
	if !ok || !v.Serves(t) {
		var err error
		t, err = c.tenants.get(ctx, id, v.Topology.TenantsEpoch)
		if errors.Is(err, coord.ErrTenantNotFound) {
			return c.orphan(ctx, keyspace)
		}
		if err != nil {
			return nil, err
		}
	}
	if t.Keyspace != keyspace {
		if t.Record().Deletes(keyspace) {
			return nil, nil
		}
		c.tenants.cache.Invalidate(id) // another coordinator may have created the tenant again
		return c.orphan(ctx, keyspace)
	}
	if !v.Serves(t) {
		return nil, fmt.Errorf("%w: the ring has changed", coord.ErrMigrationConflict)
	}
	return t, nil
}

// orphan is TenantOf for a keyspace whose tenant was not found.
func (c *Cluster) orphan(ctx context.Context, keyspace string) (*coord.Tenant, error) {
	ctx, cancel := context.WithTimeout(ctx, BackgroundTimeout)
	defer cancel()
	switch r, err := c.catalog.Record(ctx, keyspace); {
	case err != nil, r.Deletes(keyspace):
		return nil, err
	case r.Covers(keyspace):
		return nil, fmt.Errorf("%w: tenant %q has just been created", coord.ErrMigrationConflict, r.ID)
	}
	if mutant.Planted == mutant.AbsenceDeletes {
		return nil, nil
	}
	return &coord.Tenant{ID: coord.TenantOfKeyspace(keyspace), Keyspace: keyspace, ReplicationFactor: catalog.UnrecordedFactor, Unrecorded: true}, nil
}

// CachedTenant returns a tenant, from memory if it is fresh. The tenant was read at
// epoch atLeast or later. Nobody may change it.
func (c *Cluster) CachedTenant(ctx context.Context, id string, atLeast uint64) (*coord.Tenant, error) {
	return c.tenants.get(ctx, id, atLeast)
}

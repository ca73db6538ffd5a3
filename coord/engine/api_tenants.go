package engine

import (
	"context"

	"github.com/pairdb/coordinator/coord"
)

// Tenant reads a tenant from the metadata store. It fails with ErrTenantNotFound.
func (c *Coordinator) Tenant(ctx context.Context, id string) (coord.Tenant, error) {
	return c.cluster.Tenants.Tenant(ctx, id)
}

// Tenants lists at most limit tenants whose ids are higher than after, sorted by id.
func (c *Coordinator) Tenants(ctx context.Context, after string, limit int) ([]coord.Tenant, error) {
	return c.cluster.Tenants.Tenants(ctx, after, limit)
}

// KnownTenant returns a tenant if it is cached, even if it may have changed.
func (c *Coordinator) KnownTenant(id string) (t coord.Tenant, known bool) {
	return c.cluster.Tenants.KnownTenant(id)
}

// Cached loads a tenant into the cache, unless the cached copy is fresh.
func (c *Coordinator) Cached(ctx context.Context, id string, minEpoch uint64) (*coord.Tenant, error) {
	return c.cluster.Tenants.Cached(ctx, id, minEpoch)
}

// CreateTenant creates a tenant. It fails with ErrTenantExists, or with
// ErrInvalidReplicationFactor if there are too few nodes.
func (c *Coordinator) CreateTenant(ctx context.Context, id string, replicationFactor int) (coord.Tenant, error) {
	return c.cluster.Tenants.CreateTenant(ctx, id, replicationFactor)
}

// DeleteTenant deletes a tenant, or returns ErrTenantNotFound.
func (c *Coordinator) DeleteTenant(ctx context.Context, id string) error {
	return c.cluster.Tenants.DeleteTenant(ctx, id)
}

// SetTenantLimits changes a tenant's limits for all coordinators and returns the changed
// tenant, or ErrTenantNotFound.
func (c *Coordinator) SetTenantLimits(ctx context.Context, id string, change coord.LimitsChange) (coord.Tenant, error) {
	return c.cluster.Tenants.SetTenantLimits(ctx, id, change)
}

// StoredSizes asks the storage nodes how much tenants store. The share of nodes that do
// not respond is estimated from the others, of which at least half must respond.
func (c *Coordinator) StoredSizes(ctx context.Context, tenants []coord.Tenant) (coord.StoredSizes, error) {
	return c.cluster.StoredSizes(ctx, tenants)
}

// SetReplicationFactor starts to change a tenant's replication factor.
func (c *Coordinator) SetReplicationFactor(ctx context.Context, id string, replicationFactor int) (before coord.Tenant, begun coord.Migration, err error) {
	return c.rebalancer.SetReplicationFactor(ctx, id, replicationFactor)
}

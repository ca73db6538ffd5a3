package entry

import (
	"context"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/pagetoken"
)

// DefaultReplicationFactor applies if a request to create a tenant names no replication factor.
const DefaultReplicationFactor = 3

// CreateTenant creates a tenant. A replication factor of 0 stands for
// DefaultReplicationFactor.
func (g *Gate) CreateTenant(ctx context.Context, id string, replicationFactor int32) (coord.Tenant, error) {
	if err := check.Tenant(id); err != nil {
		return coord.Tenant{}, err
	}
	if replicationFactor == 0 {
		replicationFactor = DefaultReplicationFactor
	}
	if err := check.ReplicationFactor("replication_factor", replicationFactor); err != nil {
		return coord.Tenant{}, err
	}
	return g.engine().CreateTenant(ctx, id, int(replicationFactor))
}

// SetReplicationFactor returns the tenant as it was before the change, and the
// migration that it started. The migration has no id if none is needed.
func (g *Gate) SetReplicationFactor(ctx context.Context, id string, replicationFactor int32) (coord.Tenant, coord.Migration, error) {
	if err := check.Tenant(id); err != nil {
		return coord.Tenant{}, coord.Migration{}, err
	}
	if err := check.ReplicationFactor("new_replication_factor", replicationFactor); err != nil {
		return coord.Tenant{}, coord.Migration{}, err
	}
	return g.engine().SetReplicationFactor(ctx, id, int(replicationFactor))
}

// Tenant returns a tenant.
func (g *Gate) Tenant(ctx context.Context, id string) (coord.Tenant, error) {
	if err := check.Tenant(id); err != nil {
		return coord.Tenant{}, err
	}
	return g.engine().Tenant(ctx, id)
}

// learnTenant tells the limiter the limits of a tenant that is not cached.
func (g *Gate) learnTenant(ctx context.Context, id string) error {
	if _, known := g.engine().KnownTenant(id); known {
		return nil
	}
	// No limit has admitted the request yet, so all requests of a tenant share one lookup.
	learned := g.learning.DoChan(id, func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), g.opts.ReadTimeout)
		defer cancel()
		t, err := g.engine().Tenant(ctx, id)
		if err == nil {
			g.limiter.Learn(id, t.Limits)
		}
		return nil, err
	})
	select {
	case result := <-learned:
		return result.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Tenants returns a page of the tenants, ordered by id, and the token of the next
// page, which is empty after the last one.
func (g *Gate) Tenants(ctx context.Context, pageSize int32, token string) (page []coord.Tenant, next string, err error) {
	limit, err := check.PageSize(pageSize)
	if err != nil {
		return nil, "", err
	}
	after, err := pagetoken.ParseTenants(token)
	if err != nil {
		return nil, "", err
	}
	// One more than the page shows whether there is a next one.
	tenants, err := g.engine().Tenants(ctx, after, limit+1)
	if err != nil || len(tenants) <= limit {
		return tenants, "", err
	}
	return tenants[:limit], pagetoken.ForTenants(tenants[limit-1].ID), nil
}

// DeleteTenant deletes a tenant. Its data is removed in the background.
func (g *Gate) DeleteTenant(ctx context.Context, id string) error {
	if err := check.Tenant(id); err != nil {
		return err
	}
	return g.engine().DeleteTenant(ctx, id)
}

// SetTenantLimits changes a tenant's own limits, and returns the tenant with them.
func (g *Gate) SetTenantLimits(ctx context.Context, id string, change coord.LimitsChange) (coord.Tenant, error) {
	if err := check.Tenant(id); err != nil {
		return coord.Tenant{}, err
	}
	for _, limit := range []struct {
		field string
		value *int64
	}{
		{"operations_per_second", change.OperationsPerSecond}, {"bytes_per_second", change.BytesPerSecond}, {"concurrency", change.Concurrency},
		{"stored_bytes", change.StoredBytes},
	} {
		if err := check.Limit(limit.field, limit.value); err != nil {
			return coord.Tenant{}, err
		}
	}
	return g.engine().SetTenantLimits(ctx, id, change)
}

// LimitsInForce returns the limits that apply to a tenant with these own limits.
func (g *Gate) LimitsInForce(own coord.TenantLimits) coord.TenantLimits {
	return g.limiter.InForce(own)
}

// StoredBytes returns how much a tenant stores.
func (g *Gate) StoredBytes(ctx context.Context, t coord.Tenant) (int64, error) {
	sizes, err := g.engine().StoredSizes(ctx, []coord.Tenant{t})
	if err != nil {
		return 0, err
	}
	return sizes.Bytes[0], nil
}

// storedSizes returns how much tenants store, and -1 for those that are not cached.
func (g *Gate) storedSizes(ctx context.Context, ids []string) (coord.StoredSizes, error) {
	var known []coord.Tenant
	var at []int
	for i, id := range ids {
		if t, ok := g.engine().KnownTenant(id); ok {
			known, at = append(known, t), append(at, i)
		}
	}
	found, err := g.engine().StoredSizes(ctx, known)
	if err != nil {
		return coord.StoredSizes{}, err
	}
	sizes := coord.StoredSizes{Bytes: slices.Repeat([]int64{-1}, len(ids)), Above: found.Above}
	for n, i := range at {
		sizes.Bytes[i] = found.Bytes[n]
	}
	return sizes, nil
}

package admin

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/pagetoken"
)

// DefaultReplicationFactor applies if a request to create a tenant names no replication factor.
const DefaultReplicationFactor = 3

// CreateTenant creates a tenant. A replication factor of 0 stands for DefaultReplicationFactor.
func (s *Service) CreateTenant(ctx context.Context, id string, replicationFactor int32) (coord.Tenant, error) {
	replicationFactor = cmp.Or(replicationFactor, DefaultReplicationFactor)
	if err := cmp.Or(check.Tenant(id), check.ReplicationFactor("replication_factor", replicationFactor)); err != nil {
		return coord.Tenant{}, err
	}
	return s.Engine().Tenants.CreateTenant(ctx, id, int(replicationFactor))
}

// SetReplicationFactor returns the tenant before the change, and the migration, which has no id if no data must move.
func (s *Service) SetReplicationFactor(
	ctx context.Context, id string, replicationFactor int32,
) (coord.Tenant, coord.Migration, error) {
	if err := cmp.Or(check.Tenant(id),
		check.ReplicationFactor("new_replication_factor", replicationFactor)); err != nil {
		return coord.Tenant{}, coord.Migration{}, err
	}
	return s.Engine().Members.SetReplicationFactor(ctx, id, int(replicationFactor))
}

// Tenant reads a tenant from the metadata store.
func (s *Service) Tenant(ctx context.Context, id string) (coord.Tenant, error) {
	if err := check.Tenant(id); err != nil {
		return coord.Tenant{}, err
	}
	return s.Engine().Tenants.Tenant(ctx, id)
}

// Tenants returns a page of the tenants, ordered by id, and the next page's token, which is empty after the last page.
func (s *Service) Tenants(
	ctx context.Context, pageSize int32, token string,
) (page []coord.Tenant, next string, err error) {
	limit, err := check.PageSize(pageSize)
	if err != nil {
		return nil, "", err
	}
	after, err := pagetoken.ParseTenants(token)
	if err != nil {
		return nil, "", err
	}
	// One extra tenant shows whether another page follows.
	tenants, err := s.Engine().Tenants.Tenants(ctx, after, limit+1)
	if err != nil || len(tenants) <= limit {
		return tenants, "", err
	}
	return tenants[:limit], pagetoken.ForTenants(tenants[limit-1].ID), nil
}

// HotKeys returns the keys with a prefix that this coordinator has recently served most often.
// The context must come from entry.Gate.Serve.
func (s *Service) HotKeys(ctx context.Context, id, prefix string) (*coordinatorpb.ListHotKeysResponse, error) {
	if err := entry.CallOf(ctx).Caller.MayRead(id, prefix); err != nil {
		return nil, err
	}
	t, err := s.Tenant(ctx, id)
	if err != nil {
		return nil, err
	}
	return s.gate.Sample.Hot(&t, prefix, time.Now())
}

// DeleteTenant revokes the tokens that name a tenant, and deletes the tenant. In that order, no failure lets a token
// outlive its tenant. The tenant's data is removed in the background. The warnings are for the operator.
func (s *Service) DeleteTenant(ctx context.Context, id string) (warnings []string, _ error) {
	if _, err := s.Tenant(ctx, id); err != nil {
		return nil, err
	}
	e := s.Engine()
	r, wait, err := e.Revocations.Revoke(ctx, coord.Revocation{Tenant: id})
	if err != nil {
		return nil, err
	}
	cut := time.After(wait)
	if err := e.Tenants.DeleteTenant(ctx, id); err != nil || !s.gate.NeedsTokens() {
		return nil, err
	}
	warnings = s.standingGrants(r)
	if errors.Is(e.Revocations.Admit(r), coord.ErrUpgradeUnfinished) {
		warnings = append(warnings, "coordinators of earlier releases accept the tenant's tokens; finish the upgrade")
	}
	<-cut
	return warnings, nil
}

// SetTenantLimits changes a tenant's own limits, and returns the changed tenant.
func (s *Service) SetTenantLimits(ctx context.Context, id string, change coord.LimitsChange) (coord.Tenant, error) {
	if err := cmp.Or(
		check.Tenant(id),
		check.Limit("operations_per_second", change.OperationsPerSecond),
		check.Limit("bytes_per_second", change.BytesPerSecond),
		check.Limit("concurrency", change.Concurrency),
		check.Limit("stored_bytes", change.StoredBytes),
	); err != nil {
		return coord.Tenant{}, err
	}
	return s.Engine().Tenants.SetTenantLimits(ctx, id, change)
}

// Limits returns a tenant's limits, and its usage if the caller may see it and enough storage nodes respond.
func (s *Service) Limits(ctx context.Context, id string) (*coordinatorpb.GetTenantLimitsResponse, error) {
	t, err := s.Tenant(ctx, id)
	if err != nil {
		return nil, err
	}
	resp := &coordinatorpb.GetTenantLimitsResponse{
		Success: true, TenantId: t.ID, Set: LimitsMessage(t.Limits),
		InForce: LimitsMessage(s.gate.Limiter().InForce(t.Limits)),
	}
	if !entry.SeesUsage(ctx, t.ID) {
		return resp, nil
	}
	if stored, err := s.Engine().Cluster.StoredSizes(ctx, []coord.Tenant{t}); err == nil {
		u := stored.Usage[0]
		resp.StoredBytes = &u.Live
		resp.LeaseAndReceiptBytes = u.LeasesAndReceipts
		resp.TombstoneBytes = u.Tombstones
		resp.TransientBytes = u.Transient
	}
	return resp, nil
}

// LimitsMessage converts limits for a response.
func LimitsMessage(l coord.TenantLimits) *coordinatorpb.TenantLimits {
	return &coordinatorpb.TenantLimits{
		OperationsPerSecond: l.OperationsPerSecond, BytesPerSecond: l.BytesPerSecond,
		Concurrency: l.Concurrency, StoredBytes: l.StoredBytes,
	}
}

package grpcapi

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
)

func (s *service) CreateTenant(
	ctx context.Context, req *coordinatorpb.CreateTenantRequest,
) (*coordinatorpb.CreateTenantResponse, error) {
	tenant, err := s.admin.CreateTenant(ctx, req.TenantId, req.ReplicationFactor)
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.CreateTenantResponse{
		Success:           true,
		TenantId:          tenant.ID,
		ReplicationFactor: int32(tenant.ReplicationFactor),
		CreatedAt:         tenant.CreatedAt.Unix(),
	}, nil
}

func (s *service) UpdateReplicationFactor(
	ctx context.Context, req *coordinatorpb.UpdateReplicationFactorRequest,
) (*coordinatorpb.UpdateReplicationFactorResponse, error) {
	before, migration, err := s.admin.SetReplicationFactor(ctx, req.TenantId, req.NewReplicationFactor)
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.UpdateReplicationFactorResponse{
		Success:              true,
		TenantId:             before.ID,
		OldReplicationFactor: int32(before.ReplicationFactor),
		NewReplicationFactor: req.NewReplicationFactor,
		MigrationId:          migration.ID,
		UpdatedAt:            before.UpdatedAt.Unix(),
	}, nil
}

func (s *service) GetTenant(
	ctx context.Context, req *coordinatorpb.GetTenantRequest,
) (*coordinatorpb.GetTenantResponse, error) {
	tenant, err := s.admin.Tenant(ctx, req.TenantId)
	if err != nil {
		return nil, err
	}
	return tenantMessage(&tenant), nil
}

func (s *service) ListTenants(
	ctx context.Context, req *coordinatorpb.ListTenantsRequest,
) (*coordinatorpb.ListTenantsResponse, error) {
	tenants, next, err := s.admin.Tenants(ctx, req.PageSize, req.PageToken)
	if err != nil {
		return nil, err
	}
	resp := &coordinatorpb.ListTenantsResponse{NextPageToken: next}
	for i := range tenants {
		resp.Tenants = append(resp.Tenants, tenantMessage(&tenants[i]))
	}
	return resp, nil
}

func (s *service) DeleteTenant(
	ctx context.Context, req *coordinatorpb.DeleteTenantRequest,
) (*coordinatorpb.DeleteTenantResponse, error) {
	warnings, err := s.admin.DeleteTenant(ctx, req.TenantId)
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.DeleteTenantResponse{Success: true, Warnings: warnings}, nil
}

func tenantMessage(t *coord.Tenant) *coordinatorpb.GetTenantResponse {
	return &coordinatorpb.GetTenantResponse{
		Success:           true,
		TenantId:          t.ID,
		ReplicationFactor: int32(t.ReplicationFactor),
		CreatedAt:         t.CreatedAt.Unix(),
		UpdatedAt:         t.UpdatedAt.Unix(),
		Keyspace:          t.Keyspace,
	}
}

func (s *service) GetTenantLimits(
	ctx context.Context, req *coordinatorpb.GetTenantLimitsRequest,
) (*coordinatorpb.GetTenantLimitsResponse, error) {
	t, err := s.admin.Tenant(ctx, req.TenantId)
	if err != nil {
		return nil, err
	}
	resp := &coordinatorpb.GetTenantLimitsResponse{
		Success: true, TenantId: t.ID, Set: limitsMessage(t.Limits),
		InForce: limitsMessage(s.gate.Limiter().InForce(t.Limits)),
	}
	if !entry.SeesUsage(ctx, t.ID) {
		return resp, nil
	}
	if stored, err := s.admin.Engine().Cluster.StoredSizes(ctx, []coord.Tenant{t}); err == nil {
		u := stored.Usage[0]
		resp.StoredBytes = &u.Live
		resp.LeaseAndReceiptBytes = u.LeasesAndReceipts
		resp.TombstoneBytes = u.Tombstones
		resp.TransientBytes = u.Transient
	}
	return resp, nil
}

func (s *service) SetTenantLimits(
	ctx context.Context, req *coordinatorpb.SetTenantLimitsRequest,
) (*coordinatorpb.SetTenantLimitsResponse, error) {
	t, err := s.admin.SetTenantLimits(ctx, req.TenantId, coord.LimitsChange{
		OperationsPerSecond: req.OperationsPerSecond, BytesPerSecond: req.BytesPerSecond,
		Concurrency: req.Concurrency, StoredBytes: req.StoredBytes,
	})
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.SetTenantLimitsResponse{
		Success: true, TenantId: t.ID, Set: limitsMessage(t.Limits),
		InForce: limitsMessage(s.gate.Limiter().InForce(t.Limits)),
	}, nil
}

func limitsMessage(l coord.TenantLimits) *coordinatorpb.TenantLimits {
	return &coordinatorpb.TenantLimits{
		OperationsPerSecond: l.OperationsPerSecond, BytesPerSecond: l.BytesPerSecond,
		Concurrency: l.Concurrency, StoredBytes: l.StoredBytes,
	}
}

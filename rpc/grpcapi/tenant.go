package grpcapi

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/admin"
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
	if req.IncludeSizes {
		// Tenants can be listed while the storage nodes are down.
		sizes, _ := s.admin.Engine().Cluster.StoredSizes(ctx, tenants)
		for i, u := range sizes.Usage {
			resp.Tenants[i].StoredBytes = &u.Live
		}
	}
	return resp, nil
}

func (s *service) ListHotKeys(
	ctx context.Context, req *coordinatorpb.ListHotKeysRequest,
) (*coordinatorpb.ListHotKeysResponse, error) {
	return s.admin.HotKeys(ctx, req.TenantId, req.Prefix)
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
	return s.admin.Limits(ctx, req.TenantId)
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
		Success: true, TenantId: t.ID, Set: admin.LimitsMessage(t.Limits),
		InForce: admin.LimitsMessage(s.gate.Limiter().InForce(t.Limits)),
	}, nil
}

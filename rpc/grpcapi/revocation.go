package grpcapi

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func (s *service) RevokeTokens(
	ctx context.Context, req *coordinatorpb.RevokeTokensRequest,
) (*coordinatorpb.RevokeTokensResponse, error) {
	r, warnings, err := s.admin.Revoke(ctx, coord.Revocation{Subject: req.Subject, Tenant: req.TenantId})
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.RevokeTokensResponse{IssuedBefore: r.Before, Warnings: warnings}, nil
}

func (s *service) ListRevocations(
	ctx context.Context, _ *coordinatorpb.ListRevocationsRequest,
) (*coordinatorpb.ListRevocationsResponse, error) {
	all, err := s.admin.Engine().Revocations.List(ctx)
	if err != nil {
		return nil, err
	}
	resp := new(coordinatorpb.ListRevocationsResponse)
	for _, r := range all {
		resp.Revocations = append(resp.Revocations,
			&coordinatorpb.Revocation{Subject: r.Subject, TenantId: r.Tenant, IssuedBefore: r.Before})
	}
	return resp, nil
}

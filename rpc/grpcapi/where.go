package grpcapi

import (
	"context"
	"strings"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/portion"
)

func (s *service) ChangeWhere(
	ctx context.Context, req *coordinatorpb.ChangeWhereRequest,
) (*coordinatorpb.ChangeWhereResponse, error) {
	req.TenantId = strings.Clone(req.TenantId) // A cached tenant id must not keep the whole message in memory.
	response, follow, err := portion.Change(ctx, s.gate, req)
	if err != nil {
		return nil, err
	}
	response.Follow = follow
	response.TimeMs = s.gate.TimeMs()
	response.Group, response.PartitionBy = s.routingHints(req.TenantId)
	return response, nil
}

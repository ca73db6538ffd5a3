package grpcapi

import (
	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
)

func (s *service) WatchKeys(
	req *coordinatorpb.WatchKeysRequest, stream grpc.ServerStreamingServer[coordinatorpb.WatchKeysResponse],
) error {
	return s.gate.Watch(stream.Context(), req, stream.Send)
}

func (s *service) WatchTenants(
	req *coordinatorpb.WatchTenantsRequest, stream grpc.ServerStreamingServer[coordinatorpb.WatchTenantsResponse],
) error {
	return s.gate.WatchTenants(stream.Context(), req, entry.SmallValues, func(e entry.TenantEvent) error {
		return stream.Send(&coordinatorpb.WatchTenantsResponse{
			TenantId: e.Tenant, Update: e.Update, Reset_: e.Reset, TenantDeleted: e.Deleted,
			Error: operationStatus(e.Failure),
		})
	})
}

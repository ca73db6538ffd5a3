package grpcapi

import (
	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func (s *service) WatchKeys(
	req *coordinatorpb.WatchKeysRequest, stream grpc.ServerStreamingServer[coordinatorpb.WatchKeysResponse],
) error {
	return s.gate.Watch(stream.Context(), req, stream.Send)
}

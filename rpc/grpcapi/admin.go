package grpcapi

import (
	"context"
	"fmt"

	"google.golang.org/grpc"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// GetStatus adds what only the process knows to the status of the engine.
func (s *service) GetStatus(ctx context.Context, _ *pb.GetStatusRequest) (*pb.GetStatusResponse, error) {
	return s.Engine().Describe(ctx, s.opts.Version, s.opts.Judge)
}

// ExportVersions sends all versions of a tenant's keys. The replicas are read only as fast as the client receives.
func (s *service) ExportVersions(
	req *pb.ExportVersionsRequest, stream grpc.ServerStreamingServer[pb.ExportVersionsResponse],
) error {
	return s.Export(stream.Context(), req, func(m *pb.ExportVersionsResponse) error {
		if m.SizeVT() > responseLimit(req.MaxResponseBytes) {
			return fmt.Errorf("export %q: %w", m.Versions[0].Key, errBatchedValue)
		}
		return stream.Send(m)
	})
}

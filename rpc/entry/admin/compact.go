package admin

import (
	"context"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// CompactNodes erases dead values from the files of storage nodes, and streams the progress.
// It stops if the client goes away, or the coordinator begins to shut down.
func (s *Service) CompactNodes(
	req *pb.CompactNodesRequest, stream grpc.ServerStreamingServer[pb.CompactNodesResponse],
) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	var nodes int32
	report := func(p coord.CompactProgress) {
		nodes = int32(p.Nodes)
		err := stream.Send(&pb.CompactNodesResponse{
			Activity: p.Activity, NodeId: p.Node, NodeShare: p.NodeShare, Nodes: nodes, NodesDone: int32(p.NodesDone),
		})
		if err != nil {
			cancel()
		}
	}

	err := s.gate.Traffic.UntilDrain(ctx, func(ctx context.Context) error {
		return s.Engine().Compact(ctx, req.NodeIds, report)
	})
	if err != nil {
		return err
	}
	return stream.Send(&pb.CompactNodesResponse{Nodes: nodes, NodesDone: nodes, Done: true})
}

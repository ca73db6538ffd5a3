package cli

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// CompactNodes sends some progress, and then the test's response.
func (s *server) CompactNodes(q *pb.CompactNodesRequest, stream pb.CoordinatorService_CompactNodesServer) error {
	if err := stream.Send(&pb.CompactNodesResponse{Activity: "repairing", Nodes: 3}); err != nil {
		return err
	}
	last, err := s.compact(q)
	if err != nil {
		return err
	}
	return stream.Send(last)
}

func TestCompact(t *testing.T) {
	s := &server{compact: func(q *pb.CompactNodesRequest) (*pb.CompactNodesResponse, error) {
		switch strings.Join(q.GetNodeIds(), " ") {
		case "":
			return &pb.CompactNodesResponse{Nodes: 3, NodesDone: 3, Done: true}, nil
		case "n1 unknown":
			return nil, failure(codes.NotFound, "NODE_NOT_FOUND", "", "unknown is no member")
		case "down":
			return nil, failure(codes.Unavailable, "QUORUM_NOT_REACHED", "", "down cannot be repaired")
		}
		return &pb.CompactNodesResponse{Nodes: 1}, nil
	}}
	addr := s.start(t)

	run(t, addr, "", "compact").expect(t, 0, "compacted 3 of 3 nodes\n", "")
	for line, want := range map[string]outcome{
		"compact n1 unknown": {code: 3, stderr: "unknown is no member"},
		"compact down":       {code: 1, stderr: "down cannot be repaired"},
		"compact unfinished": {code: 1, stderr: "without a result"},
	} {
		got := run(t, addr, "", strings.Fields(line)...)
		if got.code != want.code || got.out != "" || !strings.Contains(got.stderr, want.stderr) {
			t.Errorf("%s: got %+v, want %+v", line, got, want)
		}
	}
}

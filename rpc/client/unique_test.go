package client

import (
	"context"
	"errors"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/test/bufconn"

	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// refusing fails its first write in a given way, and all later ones as duplicates.
type refusing struct {
	pb.UnimplementedCoordinatorServiceServer
	first *pb.OperationStatus
}

func (s *refusing) Pipeline(stream grpc.BidiStreamingServer[pb.PipelineRequest, pb.PipelineResponse]) error {
	err := stream.Send(new(pb.PipelineResponse))
	for next := s.first; err == nil; {
		var m *pb.PipelineRequest
		m, err = stream.Recv()
		for _, op := range m.GetOperations() {
			if op.Kind == pb.PipelineOperation_KIND_READ { // The client asks for the time.
				err = stream.Send(&pb.PipelineResponse{Answers: []*pb.PipelineAnswer{{Id: op.Id}}})
				continue
			}
			err = stream.Send(&pb.PipelineResponse{Answers: []*pb.PipelineAnswer{{Id: op.Id, Status: next}}})
			next = &pb.OperationStatus{Code: int32(codes.AlreadyExists), Reason: "NOT_UNIQUE", Outcome: "not_applied"}
		}
	}
	return nil
}

// refusalAfter returns the error of a write whose first attempt has failed temporarily.
func refusalAfter(t *testing.T, reason string, outcome Outcome, opts Options) *Error {
	l := bufconn.Listen(1 << 20)
	g := grpc.NewServer()
	first := &pb.OperationStatus{Code: int32(codes.Unavailable), Reason: reason, Outcome: string(outcome)}
	pb.RegisterCoordinatorServiceServer(g, &refusing{first: first})
	go g.Serve(l)
	defer g.Stop()

	dial := func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }
	opts.Connections = 1
	opts.DialOptions = []grpc.DialOption{grpc.WithContextDialer(dial)}
	c, err := Dial("passthrough:///refusing", opts)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	err = c.Put(t.Context(), "user/2", nil)
	refusal, _ := errors.AsType[*Error](err)
	if !errors.Is(err, ErrNotUnique) {
		t.Fatalf("the write ends with %v", err)
	}
	return refusal
}

func TestWriteIsRetriedWhileAnIndexIsBuilding(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		if e := refusalAfter(t, "INDEX_BUILDING", NotApplied, Options{}); e.Attempts != 2 || e.Outcome != NotApplied {
			t.Error(e)
		}
	})
}

func TestDuplicateIsInDoubtAfterALostAttempt(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		if e := refusalAfter(t, "QUORUM_NOT_REACHED", InDoubt, Options{IdempotentWrites: true}); e.Outcome != InDoubt {
			t.Error(e)
		}
	})
}

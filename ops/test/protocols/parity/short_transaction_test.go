package parity

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func TestPipelinedTransactionLiesWithinItsGrants(t *testing.T) {
	attack(t, func(s *site, token string) {
		c := connectGRPC(s, token).(*grpcClient)
		stream := must.Value(c.stub.Pipeline(c.ctx))(s.t)
		defer stream.CloseSend()
		write := func(key string) *pb.Step { return &pb.Step{Kind: pb.Step_KIND_WRITE, Key: key, Value: []byte("1")} }
		read := func(key string) *pb.Step { return &pb.Step{Kind: pb.Step_KIND_READ, Key: key} }
		for _, test := range []struct {
			steps []*pb.Step
			want  string
		}{
			{[]*pb.Step{write("in/k"), read("ro/k")}, ""},
			{[]*pb.Step{write("in/never"), write("ro/k")}, forbidden},
			{[]*pb.Step{write("in/never"), read("out/k")}, forbidden},
		} {
			encoded := must.Value((&pb.TransactRequest{Then: test.steps}).MarshalVT())(s.t)
			op := &pb.PipelineOperation{
				Kind: pb.PipelineOperation_KIND_TRANSACT, TenantId: cluster.Tenant, Transaction: encoded,
			}
			must.Succeed(s.t, stream.Send(&pb.PipelineRequest{Operations: []*pb.PipelineOperation{op}}))
			if a := must.Value(stream.Recv())(s.t).Answers[0]; a.Status.GetReason() != test.want {
				s.t.Errorf("%v: %v, want %q", test.steps, a, test.want)
			}
		}
	})
}

// The header is a part of the stable gRPC API.
func TestPipelineNamesItsShortRequests(t *testing.T) {
	attack(t, func(s *site, token string) {
		c := connectGRPC(s, token).(*grpcClient)
		stream := must.Value(c.stub.Pipeline(c.ctx))(s.t)
		defer stream.CloseSend()

		named := must.Value(stream.Header())(s.t).Get("pairdb-pipeline")
		if !slices.Equal(named, []string{"list", "transact"}) {
			s.t.Errorf("the header names %q", named)
		}
	})
}

func TestPipelineRecognizesTheTransactionOfAnRPC(t *testing.T) {
	attack(t, func(s *site, token string) {
		c := connectGRPC(s, token).(*grpcClient)
		steps := []*pb.Step{{Kind: pb.Step_KIND_WRITE, Key: "in/k", Value: []byte("1")}}
		first := &pb.TransactRequest{TenantId: cluster.Tenant, IdempotencyKey: "once", Then: steps}
		must.Value(c.stub.Transact(c.ctx, first))(s.t)

		stream := must.Value(c.stub.Pipeline(c.ctx))(s.t)
		defer stream.CloseSend()
		retry := &pb.PipelineOperation{
			Kind: pb.PipelineOperation_KIND_TRANSACT, TenantId: cluster.Tenant, IdempotencyKey: "once",
			Transaction: must.Value((&pb.TransactRequest{Then: steps}).MarshalVT())(s.t),
		}
		must.Succeed(s.t, stream.Send(&pb.PipelineRequest{Operations: []*pb.PipelineOperation{retry}}))
		a := must.Value(stream.Recv())(s.t).Answers[0]

		var result pb.TransactResponse
		must.Succeed(s.t, proto.Unmarshal(a.Transaction, &result))
		if !result.IsDuplicate {
			s.t.Errorf("the retry returns %v", a)
		}
	})
}

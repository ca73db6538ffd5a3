package parity

import (
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// gatheredVersions counts the versions that a node gets in shared calls.
type gatheredVersions struct {
	coord.Replica
	count atomic.Int64
}

func (g *gatheredVersions) Do(call *coord.Call) {
	if call.Kind == coord.CallApplyKeys {
		g.count.Add(int64(len(call.Round.Keys)))
	}
	g.Replica.Do(call)
}

func TestWritesOfOneMessageShareTheirCalls(t *testing.T) {
	const writes = 20
	for name, send := range map[string]func(*site, *grpcClient){
		"a batch": func(s *site, c *grpcClient) {
			batch := &pb.BatchWriteRequest{TenantId: cluster.Tenant}
			for i := range writes {
				batch.Items = append(batch.Items, &pb.BatchWriteItem{Key: job(i), Value: []byte("v")})
			}
			must.Value(c.stub.BatchWrite(c.ctx, batch))(s.t)
		},
		"a pipeline": func(s *site, c *grpcClient) {
			message := new(pb.PipelineRequest)
			for i := range writes {
				message.Operations = append(message.Operations, &pb.PipelineOperation{
					Id: uint64(i + 1), Kind: pb.PipelineOperation_KIND_WRITE, TenantId: cluster.Tenant,
					Key: job(i), Value: []byte("v"),
				})
			}
			stream := must.Value(c.stub.Pipeline(c.ctx))(s.t)
			must.Succeed(s.t, stream.Send(message))
			for answered := 0; answered < writes; {
				answered += len(must.Value(stream.Recv())(s.t).Answers)
			}
		},
		"calls over HTTP": func(s *site, _ *grpcClient) {
			var calls []string
			for i := range writes {
				calls = append(calls, fmt.Sprintf(`{"op":"put","key":%q,"value":"dg=="}`, job(i)))
			}
			connectHTTP(s, "").(*httpClient).gather(append(calls, `{"op":"get","key":"other"}`)...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withGRPC(t, settings{}, func(s *site, c *grpcClient) {
				s.Put("first", "loads the tenant")
				node := &gatheredVersions{Replica: s.Nodes()[0].Store()}
				s.Nodes()[0].Intercept(node)
				send(s, c)
				s.Until("all versions have come in shared calls", func() bool { return node.count.Load() == writes })
				s.expectValue(job(writes-1), "v")
			})
		})
	}
}

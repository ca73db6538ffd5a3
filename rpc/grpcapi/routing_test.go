package grpcapi

import (
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/pairdb/coordinator/ops/test/support/fakeengine"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
)

func TestOnlyACallerWithAccessLearnsThePartitionRule(t *testing.T) {
	for group, rule := range map[string]string{"group-2/150": "key", "": ""} {
		engine := fakeengine.Parts(new(transacting))
		engine.Group = func() string { return group }
		_, conn := start(t, entry.Options{Engine: engine, Auth: testVerifier(t)})
		p := openPipe(t, withToken(t, testContext(t), time.Hour, jwt.MapClaims{"tenant_id": "shop"}), conn)
		for tenant, want := range map[string]string{"shop": rule, "other": ""} {
			for _, op := range []*pb.PipelineOperation{
				{Kind: kindRead, TenantId: tenant, Key: "k"}, transactionOf(t, 0, tenant, writing("k")),
			} {
				p.send(op)
				m := must.Value(p.stream.Recv())(t)
				if m.Group != group || m.Answers[0].PartitionBy != want {
					t.Errorf("%v in %s got %v, want the group %q and the rule %q", op.Kind, tenant, m, group, want)
				}
			}
		}
	}
}

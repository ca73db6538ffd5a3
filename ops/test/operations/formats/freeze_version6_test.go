//go:build freeze

package formats

import (
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// recordIndex declares an index between the writes of its documents. So its build makes some entries, and writes
// make the others.
func (r *recording) recordIndex() {
	for i, d := range documents() {
		if i == 2 {
			run(r.T, r.coordinator, "index", "create", "-tenants", "*", indexedPrefix, "state", "rank")
		}
		must.Value(r.client.WriteKeyValue(r.Context(), &pb.WriteKeyValueRequest{
			TenantId: tenant, Key: indexedPrefix + d.key, Value: []byte(d.value), Consistency: "all",
		}))(r.T)
	}
}

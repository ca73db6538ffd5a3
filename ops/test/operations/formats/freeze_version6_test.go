//go:build freeze

package formats

import (
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// document is a JSON value of an indexed key.
type document struct{ key, value string }

// documents are in the order in which they were written. The first two are older than the index.
func documents() []document {
	return []document{
		{"text", `{"state": "open", "rank": "high"}`},
		{"moved", `{"state": "open", "rank": 1}`},
		{"fraction", `{"state": "open", "rank": 2.5}`},
		{"negative", `{"state": "open", "rank": -3}`},
		{"large", `{"state": "open", "rank": 9007199254740993}`},
		{"moved", `{"state": "closed", "rank": 1}`},
	}
}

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

//go:build freeze

package formats

import (
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

// recordVersion7 declares a unique index and one on an array of objects. A user then takes a value, and changes it.
func (r *recording) recordVersion7() {
	run(r.T, r.coordinator, "index", "create", "-unique", "-tenants", "*", userPrefix, "email")
	run(r.T, r.coordinator, "index", "create", "-tenants", "*", orderPrefix, "items[].sku")

	db := r.coordinator.Client(client.Options{Tenant: tenant})
	for _, d := range []document{
		{userPrefix + "1", freedEmail},
		{userPrefix + "1", takenEmail},
		{orderPrefix + "1", `{"items": [{"sku": "ink"}, {"sku": "pen"}]}`},
		{orderPrefix + "2", `{"items": [{"sku": "ink"}]}`},
	} {
		must.Succeed(r.T, db.Put(r.Context(), d.key, []byte(d.value)))
	}
}

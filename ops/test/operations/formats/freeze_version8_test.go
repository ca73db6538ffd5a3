//go:build freeze

package formats

import (
	"path/filepath"

	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

// recordPolls declares their index. As texts, the two times would have the other order.
func (r *recording) recordPolls() {
	run(r.T, r.coordinator, "index", "create", "-tenants", "*", pollPrefix, pollTitle, pollVote)

	db := r.coordinator.Client(client.Options{Tenant: tenant})
	for _, d := range []document{
		{"evening", `{"title": "Été", "votes": {"ada@example.com": "2026-05-01 10:00:00-08"}}`},
		{"morning", `{"title": "ÉTÉ", "votes": {"ada@example.com": "2026-05-01 11:00:00+02"}}`},
		{"other", `{"title": "Hiver"}`},
	} {
		must.Succeed(r.T, db.Put(r.Context(), pollPrefix+d.key, []byte(d.value)))
	}
}

func (r *recording) recordClosedCopy() {
	file := filepath.Join(r.TempDir(), "backup")
	run(r.T, r.coordinator, "backup", "-tenant", byTag, "-out", file)
	run(r.T, r.coordinator, "restore", "-tenant", byTag, "-into", closedCopy, file)
	run(r.T, r.coordinator, "tenant", "set", closedCopy, "-closed", "-timeout", "1m")
}

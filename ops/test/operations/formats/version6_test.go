package formats

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

// hasVersion6 reports whether the cluster in a release's directory has at least cluster version 6.
func hasVersion6(release string) bool {
	return hasVersion5(release) && filepath.Base(release) != "0.5.0"
}

// From version 6 on, all tenants have an index of the keys with this prefix, on the fields "state" and "rank".
const indexedPrefix = "indexed/"

// wantIndex checks that the index is there without a new declaration, and that its entries have their order.
func wantIndex(t *testing.T, coordinator *harness.Process) {
	db := coordinator.Client(client.Options{Tenant: tenant})
	for state, want := range map[string][]string{
		"open":   {"negative", "fraction", "large", "text"},
		"closed": {"moved"},
	} {
		q := client.Query{
			Prefix: indexedPrefix, Where: client.Where{"state": state}, OrderBy: []string{"rank"}, Limit: 10,
		}
		wantPage(t, db, q, want...)
	}
}

// wantPage checks the keys of a query's first page, without its prefix.
func wantPage(t *testing.T, db *client.Client, q client.Query, want ...string) {
	page, _, err := db.QueryPage(t.Context(), q, "")
	must.Succeed(t, err)
	named := func(e client.Entry, name string) bool { return e.Key == q.Prefix+name }
	if !slices.EqualFunc(page, want, named) {
		t.Errorf("%q with %v has %v, want %q", q.Prefix, q.Where, page, want)
	}
}

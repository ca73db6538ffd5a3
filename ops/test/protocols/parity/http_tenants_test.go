package parity

import (
	"net/url"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

func TestTenantsOverHTTP(t *testing.T) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, cluster.Config{}, 1)
		api := connectHTTP(newSite(t, c, c.Engine(), settings{}), "").(*httpClient)
		const (
			invalid  = "INVALID_REQUEST not_applied 400"
			deletion = "/a?confirm=a&if_generation=0"
		)
		for _, step := range []struct{ method, path, body, want string }{
			{"POST", "?partition_by=tag", `{"tenant_id":"a","partition_by":"key"}`, invalid},
			{"POST", "?partition_by=tag", `{"tenant_id":"a"}`, `"partition_by":"tag"`},
			{"POST", "", `{"tenant_id":"a"}`, "TENANT_EXISTS not_applied"},
			{"GET", "?page_size=1", "",
				`"partition_by":"tag","frozen":false,"closed":false,` +
					`"audit":false,"generation":"0"}],"next_page_token"`},
			{"GET", "?page_token=wrong", "", "INVALID_REQUEST"},

			{"PUT", "/a/limits", `{"concurrency":7}`, `"set":{"concurrency":7}`},
			{"PUT", "/a/limits", `{"stored_bytes":-1}`, `"set":{"concurrency":7,"stored_bytes":-1}`},
			{"PUT", "/a/limits", `{"concurrency":0}`, `"set":{"stored_bytes":-1}`},
			{"PUT", "/a/limits", `{"concurrency":-2}`, invalid},
			{"PUT", "/a/limits", `{"concurrency":1,"operations":1}`, invalid},
			{"PUT", "/a/limits", `{}`, invalid},

			{"DELETE", "/a", "", invalid},
			{"DELETE", "/a?confirm", "", invalid},
			{"DELETE", "/a?confirm=b", "", invalid},
			{"DELETE", "/a?confirm=a&if_generation=", "", invalid},
			{"DELETE", "/a?confirm=a&if_generation=x", "", invalid},
			{"DELETE", deletion, "", "success"},

			// A copy of the deletion arrives after the id was given to another tenant.
			{"POST", "", `{"tenant_id":"a"}`, "success"},
			{"DELETE", deletion, "", "TENANT_NOT_FOUND not_applied"},
			{"GET", "/a", "", `"generation":"1"`},
			{"DELETE", "/a?confirm=a", "", "success"},
			{"GET", "/a", "", "TENANT_NOT_FOUND"},
		} {
			r, body, _ := api.do(step.method, "/v1/tenants"+step.path, step.body)
			got := strings.Join([]string{r.reason, r.outcome, r.message, body}, " ")
			if !strings.Contains(got, step.want) {
				t.Errorf("%+v: got %s", step, got)
			}
		}
	})
}

func TestNewTenantIsRefusedOrReachableUnderItsID(t *testing.T) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, cluster.Config{}, 1)
		api := connectHTTP(newSite(t, c, c.Engine(), settings{}), "").(*httpClient)
		create := func(id string) string {
			r, _, _ := api.do("POST", "/v1/tenants", `{"tenant_id":"`+id+`"}`)
			return r.reason
		}

		for _, id := range []string{"*", ".", "..", "/", "a:read:", ":a"} {
			if reason := create(id); reason != "INVALID_REQUEST" {
				t.Errorf("creating %q: got %q, want INVALID_REQUEST", id, reason)
			}
		}
		for _, id := range []string{"**", "...", "//", "a/", "a/../t", "t/keys/k", "%2E", "a,t", " t", "a?b#c"} {
			reason := create(id)
			path := "/v1/tenants/" + url.PathEscape(id)
			api.do("PUT", path+"/keys/id", "of "+id)
			found, err := c.Engine().Locks.Read(t.Context(), coord.Free{},
				coord.ReadRequest{Tenant: id, Key: "id"})
			if reason != "" || err != nil || string(found.Value) != "of "+id {
				t.Errorf("the tenant %q: creation %q, value %q, %v", id, reason, found.Value, err)
			}
		}
	})
}

package console

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/auth"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/web"
)

// auditing puts a console behind a gate, and returns a function that lists the audit log's operations and targets.
func auditing(t *testing.T, o *Options) (entries func() []string) {
	t.Helper()
	var mu sync.Mutex
	var all []string
	gate, err := entry.New(entry.Options{Engine: new(entry.Engine), Audit: func(a *entry.Admin) {
		mu.Lock()
		defer mu.Unlock()
		all = append(all, a.Method.Name+" "+a.Target)
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(gate.CloseAudit)
	o.Authorize = func(role string, next http.Handler) http.Handler { return web.Operators(gate, role, next) }
	return func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(all)
	}
}

func TestEveryRouteOfTheRoleAdminNamesItsTenantInTheAuditLog(t *testing.T) {
	o := options()
	entries := auditing(t, &o)
	e := threeNodes()
	e.watch = func(context.Context, coord.WatchRequest, func(coord.WatchUpdate) error) error { return nil }
	base, c := serve(t, o, e)
	for pattern, r := range c.routes() {
		if r.role != auth.AdminRole {
			continue
		}
		_, path, _ := strings.Cut(pattern, " ")
		response, err := http.Post(base+path, "application/json", strings.NewReader(`{"tenant":"shop","key":"cart"}`))
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if got := entries(); !slices.Contains(got, pattern+" shop") {
			t.Errorf("after %s, the audit log has %q", pattern, got)
		}
	}
}

func TestKeysOfSlowRequestsAreAuditedOncePerTenant(t *testing.T) {
	o := options()
	entries := auditing(t, &o)
	for _, tenant := range []string{"shop", "bank"} {
		o.Requests.Add(Request{At: time.Now(), Operation: "read", Tenant: tenant, Key: "k", Code: "OK"})
		o.Requests.Add(Request{At: time.Now(), Operation: "write", Tenant: tenant, Key: "k", Code: "OK"})
	}
	base, _ := serve(t, o, threeNodes())
	follow(t, base, "")()
	want := []string{"GET /console/events bank", "GET /console/events shop"}
	if got := entries(); !slices.Equal(got, want) {
		t.Errorf("the audit log has %q, want %q", got, want)
	}
}

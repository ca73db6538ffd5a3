package console

import (
	"context"
	"errors"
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
	putBehindGate(t, o, func(a *entry.Admin) entry.AuditWait {
		mu.Lock()
		defer mu.Unlock()
		all = append(all, a.Method.Name+" "+a.Target)
		return nil
	})
	return func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(all)
	}
}

func putBehindGate(t *testing.T, o *Options, audit func(*entry.Admin) entry.AuditWait) {
	t.Helper()
	gate, err := entry.New(entry.Options{Engine: new(entry.Engine), Audit: audit})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(gate.CloseAudit)
	o.Authorize = func(role string, next http.Handler) http.Handler { return web.Operators(gate, role, next) }
}

func TestNoKeyIsShownToATokenThatMayBeRevoked(t *testing.T) {
	o := options()
	auditing(t, &o)
	o.ConfirmToken = func(context.Context, *entry.Caller) error { return errors.New("cut off") }
	o.Requests.Add(Request{At: time.Now(), Operation: "read", Tenant: "shop", Key: "k", Code: "OK"})
	base, _ := serve(t, o, threeNodes())

	if got := follow(t, base, "")().Requests; len(got) != 1 || got[0].Key != "" {
		t.Errorf("the page gets %+v, want one request without its key", got)
	}
}

func TestNoKeyIsShownWithoutItsEntryInTheAuditLog(t *testing.T) {
	o := options()
	putBehindGate(t, &o, func(*entry.Admin) entry.AuditWait {
		return func(context.Context) error { return errors.New("disk full") }
	})
	o.Requests.Add(Request{At: time.Now(), Operation: "read", Tenant: "shop", Key: "k", Code: "OK"})
	base, c := serve(t, o, threeNodes())

	if got := follow(t, base, "")().Requests; len(got) != 1 || got[0].Key != "" {
		t.Errorf("the page gets %+v, want one request without its key", got)
	}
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
		if response.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("%s: got %s", pattern, response.Status)
		}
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

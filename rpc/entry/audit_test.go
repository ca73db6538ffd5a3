package entry

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/rpc/auth"
)

func audited(t *testing.T, o Options) (*Gate, *[]Admin) {
	t.Helper()
	entries := new([]Admin)
	o.Audit = func(a *Admin) { *entries = append(*entries, *a) }
	g, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	return g, entries
}

func importInto(g *Gate, tenant string) {
	call := &Call{Method: importVersions, Source: new(origin), Target: tenant}
	g.Serve(context.Background(), call, Token{}, func(context.Context) error { return nil })
}

func TestAuditCountsDroppedRepeatsAtShutdown(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g, entries := audited(t, Options{Engine: new(Engine)})
		for range 5 {
			importInto(g, "shop")
		}
		g.CloseAudit()
		importInto(g, "shop")
		importInto(g, "shop")

		var dropped []int
		for _, e := range *entries {
			dropped = append(dropped, e.Dropped)
		}
		if want := []int{0, 4, 0, 0}; !slices.Equal(dropped, want) {
			t.Errorf("the entries count %v repeats, want %v", dropped, want)
		}
	})
}

func TestAuditKeepsEveryFirstEntryInBoundedMemory(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g, entries := audited(t, Options{Engine: new(Engine)})
		const tenants = 2 * maxRecentEntries
		for i := range tenants {
			importInto(g, fmt.Sprint("shop-", i))
		}
		if len(*entries) != tenants || len(g.audit.recent) > maxRecentEntries {
			t.Errorf("%d tenants left %d entries, and %d are in memory", tenants, len(*entries), len(g.audit.recent))
		}
	})
}

// A starting coordinator rejects a request before it looks at the token.
func TestAuditIgnoresStrangersDuringTheStart(t *testing.T) {
	g, entries := audited(t, Options{Auth: new(auth.Verifier), Starting: func() string { return "starting" }})
	importInto(g, "shop")
	if len(*entries) > 0 {
		t.Errorf("a request without a token left the entry %+v", (*entries)[0])
	}
}

func TestAuditHasEveryRouteOfTheRoleAdmin(t *testing.T) {
	g, entries := audited(t, Options{Engine: new(Engine)})
	defer g.CloseAudit()
	for _, role := range []string{"", auth.MonitorRole, auth.AdminRole} {
		request := OperatorRequest{Name: "GET /" + role, Role: role, Source: new(origin)}
		g.ServeOperator(t.Context(), request, func(context.Context) {})
	}
	if len(*entries) != 1 || (*entries)[0].Method.Name != "GET /admin" {
		t.Errorf("got the entries %+v, want one for GET /admin", *entries)
	}
}

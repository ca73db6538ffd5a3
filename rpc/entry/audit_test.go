package entry

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/rpc/auth"
)

func audited(t *testing.T, o Options) (*Gate, *[]Admin) {
	t.Helper()
	entries := new([]Admin)
	o.Audit = func(a *Admin) AuditWait {
		*entries = append(*entries, *a)
		return nil
	}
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

func TestOnlyRequestsForDataNeedTheAuditLog(t *testing.T) {
	for _, test := range []struct {
		method    string
		plan      bool
		showsData bool
	}{
		{"Explain", false, true}, {"ExportVersions", false, true}, {"UndoChanges", true, true},
		{"UndoChanges", false, false}, {"CreateTenant", false, false}, {"AddStorageNode", false, false},
		{"FlushKeys", false, false}, {"GetStatus", false, false}, {"RepairReplicas", false, false},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			resumed := make(chan struct{})
			written := func(ctx context.Context) error {
				select {
				case <-resumed:
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			}
			g := must.Value(New(Options{Engine: new(Engine), Audit: func(*Admin) AuditWait { return written }}))(t)
			defer g.CloseAudit()
			serve := func() *Failure {
				call := &Call{Method: MethodNamed(test.method), Source: new(origin), Target: "shop", Plan: test.plan}
				return g.Serve(t.Context(), call, Token{}, func(context.Context) error { return call.Allow() })
			}

			// Some of these requests count as repeats of the others.
			var all sync.WaitGroup
			for range 3 {
				all.Go(func() {
					if failure := serve(); (failure != nil) != test.showsData {
						t.Errorf("%+v with a stalled log: got the failure %+v", test, failure)
					}
				})
			}
			all.Wait()
			close(resumed)
			if failure := serve(); failure != nil {
				t.Errorf("%+v after the stall: %+v", test, failure)
			}
		})
	}
}

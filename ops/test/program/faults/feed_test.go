//go:build ci || soak

package faults

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

// feed copies the versions of all tenants' keys, with one watch.
type feed struct {
	mu       sync.Mutex
	versions map[string]map[string]string // by tenant and key
	failed   error                        // failed is the last error of the watch, or of one of its tenants.
}

func (f *feed) run(ctx context.Context, c *client.Client) {
	request := client.WatchTenantsRequest{Tenants: "*", Tokens: map[string]string{}, Relist: true}
	for ctx.Err() == nil {
		for u, err := range c.WatchTenants(ctx, request) {
			switch {
			case err != nil:
				f.fail(err) // No coordinator is there yet, or the test ends.
			case u.Err != nil:
				f.fail(u.Err)
			case u.TenantDeleted:
				delete(request.Tokens, u.Tenant)
				f.take(u)
			default:
				request.Tokens[u.Tenant] = u.Token
				f.take(u)
			}
		}
		harness.Pause(ctx, 100*time.Millisecond)
	}
}

func (f *feed) fail(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failed = err
}

func (f *feed) take(u client.TenantUpdate) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if u.Reset || u.TenantDeleted {
		f.versions[u.Tenant] = map[string]string{}
	}
	for _, change := range u.Changes {
		if change.Deleted {
			delete(f.versions[u.Tenant], change.Key)
		} else {
			f.versions[u.Tenant][change.Key] = change.Version
		}
	}
}

// matches returns an error unless the copy of a tenant equals its listing.
func (f *feed) matches(ctx context.Context, tenant string, c *client.Client) error {
	listed := map[string]string{}
	for e, err := range c.List(ctx, client.ListRequest{Metadata: true}) {
		if err != nil {
			return err
		}
		listed[e.Key] = e.Version
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	copied := f.versions[tenant]
	both := maps.Clone(listed)
	maps.Copy(both, copied)
	for key := range both {
		if copied[key] != listed[key] {
			return fmt.Errorf("the watch over all tenants has the version %q for %s of %s, and a listing %q; "+
				"last error: %v", copied[key], key, tenant, listed[key], f.failed)
		}
	}
	return nil
}

// judgeFeed checks the copies of all tenants, also of those that were created while Postgres went back in time.
func (r *round) judgeFeed() {
	tenants := append([]string{"default"}, r.tenants...)
	for _, n := range r.neighbours {
		tenants = append(tenants, n.id)
	}
	for _, tenant := range tenants {
		c := r.cluster.All().Client(client.Options{Tenant: tenant})
		harness.Eventually(r.t, time.Minute, func() error { return r.feed.matches(r.t.Context(), tenant, c) })
	}
	r.t.Logf("the watch over all tenants has exact copies of %d tenants", len(tenants))
}

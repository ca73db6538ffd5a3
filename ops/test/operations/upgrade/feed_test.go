//go:build soak

package upgrade

import (
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

const feedPrefix = "feed/"

// feed is a copy that a watch over all tenants keeps, also while no coordinator knows that watch.
type feed struct {
	t       *testing.T
	client  *client.Client
	written map[string]bool
	changes int

	mu     sync.Mutex
	copied map[string]bool
	err    error
}

// follow starts the watch, and waits until it works.
func (f *feed) follow() {
	f.copied = map[string]bool{}
	go func() {
		for u, err := range f.client.WatchTenants(f.t.Context(), client.WatchTenantsRequest{
			Tenants: "*", Prefix: feedPrefix, Relist: true,
		}) {
			f.apply(&u, err)
		}
	}()
	f.check()
}

func (f *feed) apply(u *client.TenantUpdate, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = err
	if u.Reset && u.Tenant == "default" {
		clear(f.copied)
	}
	for _, change := range u.Changes {
		f.copied[change.Key] = true
		if change.Deleted {
			delete(f.copied, change.Key)
		}
	}
}

// change writes a new key, and sometimes deletes the previous one.
func (f *feed) change() {
	f.changes++
	key := fmt.Sprint(feedPrefix, f.changes)
	must.Succeed(f.t, f.client.Put(f.t.Context(), key, nil))
	f.written[key] = true
	if f.changes%2 == 0 {
		previous := fmt.Sprint(feedPrefix, f.changes-1)
		must.Succeed(f.t, f.client.Delete(f.t.Context(), previous))
		delete(f.written, previous)
	}
}

// check waits until the copy is exact.
func (f *feed) check() {
	harness.Eventually(f.t, time.Minute, func() error {
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.err != nil || !maps.Equal(f.copied, f.written) {
			return fmt.Errorf("the feed has %v, want %v; its error is %v", f.copied, f.written, f.err)
		}
		return nil
	})
}

package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/maypok86/otter/v2"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/catalog"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// Tenants reads and changes tenants, and caches a limited number of tenants for a limited time.
// Concurrent requests for a tenant share one load. While the metadata store does not respond, outdated
// tenants stay in use, so an outage affects only uncached tenants. Tenants is safe for concurrent use.
type Tenants struct {
	catalog     *catalog.Catalog
	view        *atomic.Pointer[View]
	refreshView func(context.Context) error

	ttl      protocol.Instant
	clock    *Clock
	onLookup func(hit bool)
	cache    *otter.Cache[string, cachedTenant]
	// changes is incremented when any tenant may have changed unnoticed.
	// Tenants that were loaded before that are outdated.
	changes atomic.Uint64
	evicted atomic.Uint64 // tenants dropped because the cache was full
}

type cachedTenant struct {
	tenant     *coord.Tenant
	freshUntil protocol.Instant
	changes    uint64 // Tenants.changes when it was loaded
}

func (t *Tenants) fresh(c cachedTenant) bool {
	return t.clock.Now() < c.freshUntil && c.changes == t.changes.Load()
}

// invalidateAll marks every tenant as outdated.
func (t *Tenants) invalidateAll() { t.changes.Add(1) }

const (
	// tenantLoadTimeout is the timeout of one load.
	tenantLoadTimeout = 2 * time.Second
	// tenantWait is how long a request waits for a newer copy of an
	// outdated tenant before it uses the outdated one.
	tenantWait = 100 * time.Millisecond
	// tenantRetry is how long an outdated tenant is used before it is loaded
	// again.
	tenantRetry = time.Second
)

func newTenants(store *catalog.Catalog, view *atomic.Pointer[View], refreshView func(context.Context) error, clock *Clock, o *Options) *Tenants {
	t := &Tenants{
		catalog: store, view: view, refreshView: refreshView,
		ttl: protocol.Instant(o.TenantTTL), clock: clock, onLookup: o.Events.TenantCache,
	}
	if t.onLookup == nil {
		t.onLookup = func(bool) {}
	}
	t.cache = otter.Must(&otter.Options[string, cachedTenant]{
		MaximumSize: o.TenantCacheSize,
		// Refresh is called explicitly, because an outdated tenant must be
		// loaded before it is used, not after.
		RefreshCalculator: otter.RefreshWriting[string, cachedTenant](1 << 62),
		Logger:            &otter.NoopLogger{},
		OnDeletion: func(e otter.DeletionEvent[string, cachedTenant]) {
			if e.WasEvicted() {
				t.evicted.Add(1)
			}
		},
	})
	return t
}

// ifFresh returns a tenant if get would return it without waiting. Nobody may
// change it.
func (t *Tenants) ifFresh(id string) (*coord.Tenant, bool) {
	cached, have := t.cache.GetIfPresent(id)
	if !have || !t.fresh(cached) {
		return nil, false
	}
	t.onLookup(true)
	return cached.tenant, true
}

// Cached returns a tenant, from memory if it is fresh. If atLeast is not 0, the
// tenant was read at that epoch of the topology or later.
func (t *Tenants) Cached(ctx context.Context, id string, atLeast uint64) (*coord.Tenant, error) {
	cached, have := t.cache.GetIfPresent(id)
	have = have && cached.tenant.AsOf >= atLeast
	if have && t.fresh(cached) {
		t.onLookup(true)
		return cached.tenant, nil
	}
	t.onLookup(false)
	var giveUp <-chan time.Time
	if have {
		timer := time.NewTimer(tenantWait)
		defer timer.Stop()
		giveUp = timer.C
	}
	loaded := t.cache.Refresh(context.WithoutCancel(ctx), id, otter.LoaderFunc[string, cachedTenant](t.load))
	select {
	case r := <-loaded:
		switch {
		case r.Err == nil:
			return r.Value.tenant, nil
		case errors.Is(r.Err, otter.ErrNotFound):
			return nil, fmt.Errorf("%w: %q; create it with: coordinator tenant create %s", coord.ErrTenantNotFound, id, id)
		case have:
			t.extend(id)
			return cached.tenant, nil
		}
		return nil, fmt.Errorf("load tenant %q: %w", id, r.Err)
	case <-giveUp:
		t.extend(id)
		return cached.tenant, nil
	case <-ctx.Done():
		return nil, AbandonError(ctx)
	}
}

// carry applies the resizes of a topology to a cached tenant that was read before them. The result
// is outdated, so it is used only if the metadata store does not respond.
func (t *Tenants) carry(id string, to *coord.Topology) {
	t.cache.ComputeIfPresent(id, func(old cachedTenant) (cachedTenant, otter.ComputeOp) {
		carried, ok := topology.Resized(to, *old.tenant)
		if !ok {
			return old, otter.CancelOp
		}
		return cachedTenant{tenant: &carried}, otter.WriteOp
	})
}

// extend keeps an outdated tenant in use for a moment, if it is still cached.
func (t *Tenants) extend(id string) {
	t.cache.ComputeIfPresent(id, func(old cachedTenant) (cachedTenant, otter.ComputeOp) {
		if t.fresh(old) {
			return old, otter.CancelOp // loaded in the meantime
		}
		old.freshUntil, old.changes = t.clock.Now().Add(tenantRetry), t.changes.Load()
		return old, otter.WriteOp
	})
}

func (t *Tenants) load(ctx context.Context, id string) (cachedTenant, error) {
	ctx, cancel := context.WithTimeout(ctx, tenantLoadTimeout)
	defer cancel()
	changes := t.changes.Load()
	tenant, err := t.catalog.UsableTenant(ctx, id)
	if errors.Is(err, coord.ErrTenantNotFound) {
		return cachedTenant{}, otter.ErrNotFound
	}
	if err != nil {
		return cachedTenant{}, err
	}
	return cachedTenant{&tenant, t.clock.Now() + t.ttl, changes}, nil
}

package engine

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/maypok86/otter/v2"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// tenantCache caches a limited number of tenants for a limited time.
// Concurrent requests for a tenant share one load. While the metadata store
// does not answer, outdated tenants are still used, so an outage affects only
// unknown tenants.
type tenantCache struct {
	metadata coord.Metadata
	ttl      instant
	now      func() instant
	looked   func(hit bool)
	cache    *otter.Cache[string, cachedTenant]
	// changes is incremented when any tenant may have changed unnoticed.
	// Tenants that were loaded before that are outdated.
	changes atomic.Uint64
	evicted atomic.Uint64 // tenants dropped because the cache was full
}

type cachedTenant struct {
	tenant     *coord.Tenant
	freshUntil instant
	changes    uint64 // tenantCache.changes when it was loaded
}

func (t *tenantCache) fresh(c cachedTenant) bool {
	return t.now() < c.freshUntil && c.changes == t.changes.Load()
}

// doubt marks every tenant as outdated.
func (t *tenantCache) doubt() { t.changes.Add(1) }

const (
	// tenantLoadTimeout is the timeout of one load.
	tenantLoadTimeout = 2 * time.Second
	// tenantPatience is how long a request waits for a newer copy of an
	// outdated tenant before it uses the outdated one.
	tenantPatience = 100 * time.Millisecond
	// tenantRetry is how long an outdated tenant is used before it is loaded
	// again.
	tenantRetry = time.Second
)

func (t *tenantCache) open(m coord.Metadata, ttl time.Duration, size int, now func() instant, looked func(bool)) {
	t.metadata, t.ttl, t.now, t.looked = m, instant(ttl), now, looked
	if t.looked == nil {
		t.looked = func(bool) {}
	}
	t.cache = otter.Must(&otter.Options[string, cachedTenant]{
		MaximumSize: size,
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
}

// ready returns a tenant if get would return it without waiting. Nobody may
// change it.
func (t *tenantCache) ready(id string) (*coord.Tenant, bool) {
	cached, have := t.cache.GetIfPresent(id)
	if !have || !t.fresh(cached) {
		return nil, false
	}
	t.looked(true)
	return cached.tenant, true
}

// get returns a tenant, from memory if it is fresh. If atLeast is not 0, the
// tenant was read at that epoch of the topology or later.
func (t *tenantCache) get(ctx context.Context, id string, atLeast uint64) (*coord.Tenant, error) {
	cached, have := t.cache.GetIfPresent(id)
	have = have && cached.tenant.AsOf >= atLeast
	if have && t.fresh(cached) {
		t.looked(true)
		return cached.tenant, nil
	}
	t.looked(false)
	var patience <-chan time.Time
	if have {
		timer := time.NewTimer(tenantPatience)
		defer timer.Stop()
		patience = timer.C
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
	case <-patience:
		t.extend(id)
		return cached.tenant, nil
	case <-ctx.Done():
		return nil, abandonError(ctx)
	}
}

// extend keeps an outdated tenant in use for a moment, if it is still cached.
func (t *tenantCache) extend(id string) {
	t.cache.ComputeIfPresent(id, func(old cachedTenant) (cachedTenant, otter.ComputeOp) {
		if t.fresh(old) {
			return old, otter.CancelOp // loaded in the meantime
		}
		old.freshUntil, old.changes = t.now().add(tenantRetry), t.changes.Load()
		return old, otter.WriteOp
	})
}

func (t *tenantCache) load(ctx context.Context, id string) (cachedTenant, error) {
	ctx, cancel := context.WithTimeout(ctx, tenantLoadTimeout)
	defer cancel()
	changes := t.changes.Load()
	tenant, err := t.metadata.Tenant(ctx, id)
	if errors.Is(err, coord.ErrTenantNotFound) {
		return cachedTenant{}, otter.ErrNotFound
	}
	if err != nil {
		return cachedTenant{}, err
	}
	return cachedTenant{&tenant, t.now() + t.ttl, changes}, nil
}

// Tenant reads a tenant from the metadata store. If that does not answer, it
// returns the last known state. It fails with ErrTenantNotFound.
func (c *Coordinator) Tenant(ctx context.Context, id string) (coord.Tenant, error) {
	t, err := c.metadata.Tenant(ctx, id)
	if errors.Is(err, coord.ErrMetadataUnavailable) {
		if known, ok := c.tenants.cache.GetIfPresent(id); ok {
			return *known.tenant, nil
		}
	}
	return t, err
}

// Tenants lists at most limit tenants whose ids are greater than after, sorted
// by id.
func (c *Coordinator) Tenants(ctx context.Context, after string, limit int) ([]coord.Tenant, error) {
	return c.metadata.Tenants(ctx, after, limit)
}

// CreateTenant creates a tenant. It fails with ErrTenantExists, or with
// ErrInvalidReplicationFactor if there are too few nodes.
func (c *Coordinator) CreateTenant(ctx context.Context, id string, replicationFactor int) (coord.Tenant, error) {
	for attempt := 1; ; attempt++ {
		v := c.view.Load()
		if err := v.checkReplicationFactor(replicationFactor); err != nil {
			return coord.Tenant{}, err
		}
		t, err := c.metadata.CreateTenant(ctx, id, replicationFactor, v.topology.Epoch)
		if errors.Is(err, coord.ErrMigrationConflict) && attempt < changeAttempts {
			// The number of nodes may have changed.
			if err := c.Refresh(ctx); err != nil {
				return coord.Tenant{}, err
			}
			continue
		}
		if err == nil {
			c.tenants.cache.Invalidate(id)
		}
		return t, err
	}
}

// DeleteTenant deletes a tenant, or returns ErrTenantNotFound. Requests for
// the tenant fail at once on this coordinator. Its data is removed in the
// background.
func (c *Coordinator) DeleteTenant(ctx context.Context, id string) error {
	err := c.metadata.DeleteTenant(ctx, id)
	if err == nil {
		c.tenants.cache.Invalidate(id)
	}
	return err
}

// serves reports whether a tenant may be used in a view. The tenant must have
// been read after the last change of any replication factor, and the view must
// not be older than the tenant's own.
func (v *view) serves(t *coord.Tenant) bool {
	if mutant.Planted == mutant.StaleFactor {
		return true
	}
	return t.AsOf >= v.topology.TenantsEpoch && t.Since <= v.topology.Epoch
}

// tenantAtHand returns a tenant and a view that serves it, if both are in memory.
func (c *Coordinator) tenantAtHand(id string) (*view, *coord.Tenant, bool) {
	t, ok := c.tenants.ready(id)
	v := c.view.Load()
	return v, t, ok && v.serves(t)
}

// awaitTenant loads a tenant and a view that serves it. It waits until due at
// the latest.
func (c *Coordinator) awaitTenant(ctx context.Context, id string, due time.Time) (*view, *coord.Tenant, error) {
	if !due.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, due)
		defer cancel()
	}
	for {
		v := c.view.Load()
		t, err := c.tenants.get(ctx, id, v.topology.TenantsEpoch)
		if err != nil {
			return nil, nil, err
		}
		if v.serves(t) {
			return v, t, nil
		}
		// The tenant belongs to a newer topology than this coordinator knows.
		if err := c.Refresh(ctx); err != nil {
			return nil, nil, err
		}
		if now := c.view.Load(); now == v {
			return nil, nil, fmt.Errorf("%w: tenant %q belongs to epoch %d, but the known topology to epoch %d", coord.ErrMetadataUnavailable, id, t.Since, v.topology.Epoch)
		}
	}
}

func (v *view) checkReplicationFactor(rf int) error {
	if rf < 1 || rf > coord.MaxReplicationFactor {
		return fmt.Errorf("%w: %d, want 1 to %d", coord.ErrInvalidReplicationFactor, rf, coord.MaxReplicationFactor)
	}
	nodes := v.ring.Len()
	if v.next != nil {
		nodes = min(nodes, v.next.Len())
	}
	if rf > nodes {
		return fmt.Errorf("%w: %d, but there are %d active nodes", coord.ErrInvalidReplicationFactor, rf, nodes)
	}
	return nil
}

// SetTenantLimits changes a tenant's limits for all coordinators and returns
// the changed tenant, or ErrTenantNotFound.
func (c *Coordinator) SetTenantLimits(ctx context.Context, id string, change coord.LimitsChange) (coord.Tenant, error) {
	t, err := c.metadata.SetTenantLimits(ctx, id, change)
	if err == nil {
		c.tenants.cache.Invalidate(id)
	}
	return t, err
}

// KnownTenant returns a tenant if it is cached, even if it may have changed. It does
// no I/O.
func (c *Coordinator) KnownTenant(id string) (t coord.Tenant, known bool) {
	cached, known := c.tenants.cache.GetIfPresent(id)
	if !known {
		return coord.Tenant{}, false
	}
	return *cached.tenant, true
}

// tenantOf returns the tenant that a keyspace belongs to, or nil if that
// tenant was deleted.
func (c *Coordinator) tenantOf(ctx context.Context, v *view, keyspace string) (*coord.Tenant, error) {
	id := coord.TenantOfKeyspace(keyspace)
	t, ok := c.tenants.ready(id)
	if !ok || !v.serves(t) {
		var err error
		t, err = c.tenants.get(ctx, id, v.topology.TenantsEpoch)
		if errors.Is(err, coord.ErrTenantNotFound) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
	}
	if t.Keyspace != keyspace {
		return nil, nil
	}
	if !v.serves(t) {
		return nil, fmt.Errorf("%w: the ring has changed", coord.ErrMigrationConflict)
	}
	return t, nil
}

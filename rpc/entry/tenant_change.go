package entry

import (
	"sync"

	"github.com/pairdb/coordinator/coord"
)

// TenantChange is a change of a tenant's record, which may have been made at any coordinator.
type TenantChange struct {
	coord.TenantRecord // TenantRecord is the new record.
	// Reset is set if what is known about the id belongs to a former tenant: the tenant was deleted, or created again.
	Reset bool
}

type tenantObservers struct {
	mu  sync.Mutex
	all []func(TenantChange)
}

// ObserveTenants passes every later change of a tenant to observer, in order. Whatever keeps state by tenant id must
// observe these changes, or the state outlives the tenant, and passes to the next tenant with that id.
//
// The observer runs before a request can see the change, while the engine holds a lock. So the observer must not wait,
// must not call the engine, and must not take a lock whose holder may call Engine.Records.
func (g *Gate) ObserveTenants(observer func(TenantChange)) {
	g.observers.mu.Lock()
	defer g.observers.mu.Unlock()
	g.observers.all = append(g.observers.all, observer)
}

// tenantChanged updates the Gate's own state, and then informs the observers.
func (g *Gate) tenantChanged(before, after coord.TenantRecord) {
	if before.ID == "" {
		return // The id is new, so nobody has state that could be outdated.
	}
	change := TenantChange{TenantRecord: after, Reset: after.Deleted || after.Generation != before.Generation}
	if change.Reset {
		g.opts.Collections.Forget(after.ID)
	}
	if after.Deleted {
		g.limiter.Remove(after.ID)
	} else {
		g.limiter.Update(after.ID, after.Limits, change.Reset)
	}

	g.observers.mu.Lock()
	defer g.observers.mu.Unlock()
	for _, observer := range g.observers.all {
		observer(change)
	}
}

// tenantToMeasure returns a tenant for Engine.StoredSizes, without I/O. The cache alone would not do, because a change
// drops the tenant from the cache, and only a request loads it again.
func (g *Gate) tenantToMeasure(id string) (t coord.Tenant, known bool) {
	e := g.engine()
	t, known = e.Tenants.KnownTenant(id)
	if known || e.Records == nil {
		return t, known
	}
	r := e.Records.KnownRecord(id)
	return r.Tenant(), r.ID != "" && !r.Deleted
}

package entry

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/rpc/entry/lease"
	"github.com/pairdb/coordinator/rpc/entry/listing"
	"github.com/pairdb/coordinator/rpc/entry/scriptstore"
)

// addParts gives each part what it needs. The functions look up the engine in each call, because Open replaces it.
func (g *Gate) addParts() {
	g.Listings = g.newLister()
	g.Leases = g.newLeaseService()
	g.Scripts = g.newScriptStore()
	g.Sample.Keyspace = func(id string) string {
		t, _ := g.engine().Tenants.KnownTenant(id)
		return t.Keyspace
	}
}

func (g *Gate) newLister() *listing.Lister {
	return &listing.Lister{
		List: func(ctx context.Context, m coord.Meter, r coord.KeysRequest) (coord.KeysPage, error) {
			return g.Checker.scopeOf(ctx, r.Tenant).list(ctx, g.engine(), m, r)
		},
		Query: func(ctx context.Context, m coord.Meter, r coord.QueryRequest) (coord.QueryPage, error) {
			return g.Checker.scopeOf(ctx, r.Tenant).query(ctx, g.engine(), m, r)
		},
		MayRead: func(ctx context.Context, tenant, key string) bool {
			return g.Checker.scopeOf(ctx, tenant).permit(ofKeys, key, false) == nil
		},
		Read:      g.readListed,
		SealToken: g.SealPageToken, OpenToken: g.OpenPageToken,
		Closed: g.Traffic.Closed, Limiter: g.limiter, Timeout: g.opts.ReadTimeout,
	}
}

func (g *Gate) newLeaseService() *lease.Service {
	return lease.New(lease.Options{
		Permit: func(ctx context.Context, tenant, name string, write bool) error {
			return g.Checker.scopeOf(ctx, tenant).permit(ofLeases, name, write)
		},
		StartUpdate: func(
			ctx context.Context, m coord.Meter, r coord.UpdateRequest, done func(coord.UpdateResult, error),
		) {
			g.engine().Transactions.StartUpdate(ctx, m, r, done)
		},
		Watch: func(ctx context.Context, r coord.WatchRequest, send func(coord.WatchUpdate) error) error {
			return g.engine().Watch(ctx, g.limiter.Watch(r.Tenant), r, send)
		},
		Update: g.updateInternal, Keyspace: g.keyspaceOf, Resume: resume, NewHolder: RandomID,
		Traffic: g.Traffic, Limiter: g.limiter, ReadTimeout: g.opts.ReadTimeout, WriteTimeout: g.opts.WriteTimeout,
	})
}

func (g *Gate) newScriptStore() *scriptstore.Store {
	return &scriptstore.Store{
		MayWrite: func(ctx context.Context, tenant string) (some bool, all error) {
			s := g.Checker.scopeOf(ctx, tenant)
			return s.caller == nil || s.caller.principal.MayChange(tenant), s.permit(ofKeys, "", true)
		},
		Read: g.readInternal, Update: g.updateInternal, Limiter: g.limiter,
	}
}

// resume continues the request in ctx after a wait. Its latency excludes the wait, which says nothing of the cluster.
func resume(ctx context.Context) error {
	call := CallOf(ctx)
	call.Began = time.Now()
	return call.Caller.StillValid()
}

// keyspaceOf returns the keyspace of the tenant that the request in ctx reaches under an id.
func (g *Gate) keyspaceOf(ctx context.Context, id string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, g.opts.ReadTimeout)
	defer cancel()
	// Those who wait for a lease share what they have read, so the engine may not see this request at all.
	if err := g.ConfirmToken(ctx, callerOf(ctx)); err != nil {
		return "", err
	}
	tenant, err := g.engine().Tenants.Cached(ctx, id, 0)
	if err != nil {
		return "", err
	}
	return tenant.Keyspace, guard.Of(ctx).Check(tenant)
}

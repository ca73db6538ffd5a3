package entry

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/listing"
)

// addParts gives each part what it needs. The functions look up the engine in each call, because Open replaces it.
func (g *Gate) addParts() {
	g.Listings = &listing.Lister{
		List: func(ctx context.Context, r coord.KeysRequest) (coord.KeysPage, error) {
			return g.engine().Keys(ctx, r)
		},
		Read: func(ctx context.Context, tenant, key string) (coord.ReadResult, error) {
			return g.Read(ctx, &KeyRequest{Tenant: tenant, Key: key, Consistency: coord.Quorum.String()})
		},
		Closed: g.Traffic.Closed, Limiter: g.limiter, Timeout: g.opts.ReadTimeout,
	}
}

package entry

import (
	"context"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
)

// learnTenant loads a tenant that is not cached, and passes the tenant's limits to the rate limiter.
func (g *Gate) learnTenant(ctx context.Context, id string) error {
	if _, known := g.engine().Tenants.KnownTenant(id); known {
		return nil
	}

	// No rate limit protects the metadata store from this lookup, so a tenant's concurrent requests share one.
	learned := g.tenantLookups.DoChan(id, func() (_ any, err error) {
		defer panics.Catch(&err) // DoChan would end the process.
		// The first request's cancellation must not fail the others.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), g.opts.ReadTimeout)
		defer cancel()
		t, err := g.engine().Tenants.Tenant(ctx, id)
		if err == nil {
			g.limiter.Learn(id, t.Limits)
		}
		return nil, err
	})

	select {
	case result := <-learned:
		return result.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// storedSizes returns how many bytes each tenant stores. The size of an unknown or deleted tenant is -1.
func (g *Gate) storedSizes(ctx context.Context, ids []string) (_ coord.StoredSizes, err error) {
	defer panics.Handle(func(fault error) { // The limiter also measures in the background, and ignores errors.
		g.ReportPanic(fault)
		err = fault
	})

	var known []coord.Tenant
	var indexInIDs []int
	for i, id := range ids {
		if t, ok := g.tenantToMeasure(id); ok {
			known = append(known, t)
			indexInIDs = append(indexInIDs, i)
		}
	}
	found, err := g.engine().StoredSizes(ctx, known)
	if err != nil {
		return coord.StoredSizes{}, err
	}

	// The limiter expects one size for each id, in the same order.
	sizes := coord.StoredSizes{Usage: slices.Repeat([]coord.Usage{{Live: -1}}, len(ids))}
	for n, i := range indexInIDs {
		sizes.Usage[i] = found.Usage[n]
	}
	return sizes, nil
}

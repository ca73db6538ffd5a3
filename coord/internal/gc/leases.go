package gc

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/pairdb/coordinator/coord"
)

// Updater runs conditional operations.
type Updater interface {
	Update(context.Context, coord.UpdateRequest) (coord.UpdateResult, error)
}

// leaseWindow limits the deletions of leases in flight.
const leaseWindow = 32

// deleteLeases replaces expired leases by tombstones, except leases that were renewed or acquired since the scan.
// deleteLeases stops at the first failure.
//
// Leases are not dropped directly. If only some replicas dropped a lease, anti-entropy would copy the lease
// back, and the lease's duration would begin again.
func (k *Collector) deleteLeases(ctx context.Context, leases []coord.Position) error {
	for window := range slices.Chunk(leases, leaseWindow) {
		errs := make([]error, len(window))
		var all sync.WaitGroup
		for i, at := range window {
			all.Go(func() {
				_, errs[i] = k.updater.Update(ctx, coord.UpdateRequest{
					Tenant: coord.TenantOfKeyspace(at.Keyspace), Key: coord.LeaseName(at.Key),
					Lease: true, NeedsValue: true, Update: coord.DeleteEndedLease,
				})
			})
		}
		all.Wait()
		if err := cmp.Or(errs...); err != nil {
			return err
		}
	}
	return nil
}

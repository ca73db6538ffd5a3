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

// deleteLeases replaces leases by tombstones, unless they were renewed or acquired since
// they were found to have run out. It stops at the first failure.
//
// They are not dropped directly: if only some replicas did that, anti-entropy would
// copy the lease back, and its time would begin again.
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

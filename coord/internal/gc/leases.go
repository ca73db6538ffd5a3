package gc

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/pairdb/coordinator/coord"
)

// leaseWindow limits the deletions of leases and receipts in flight.
const leaseWindow = 32

// deleteEnded replaces ended leases and receipts by tombstones, except those that were written again since the scan.
// deleteEnded stops at the first failure.
//
// Leases are not dropped directly. If only some replicas dropped a lease, anti-entropy would copy the lease
// back, and the lease's duration would begin again.
func (k *Collector) deleteEnded(ctx context.Context, ended []coord.Position) error {
	for window := range slices.Chunk(ended, leaseWindow) {
		errs := make([]error, len(window))
		var all sync.WaitGroup
		for i, at := range window {
			req := coord.UpdateRequest{
				Tenant: coord.TenantOfKeyspace(at.Keyspace), Key: at.Key,
				Update: k.options.Receipts.DeleteEnded,
			}
			if coord.IsLeaseKey(at.Key) {
				req.Key = coord.LeaseName(at.Key)
				req.Lease = true
				req.NeedsValue = true
				req.Update = coord.DeleteEndedLease
			}
			all.Go(func() { _, errs[i] = k.keys.Update(ctx, coord.Free{}, req) })
		}
		all.Wait()
		if err := cmp.Or(errs...); err != nil {
			return err
		}
	}
	return nil
}

package receipt

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Before coord.ClusterVersion9, Redis or Badger may decide the requests. The nodes then get a copy of each record
// before a replica gets its version, so a snapshot that has a write has its record too.
//
// That store neither completes nor retracts the copy. After a restore or the upgrade, a retry finds out from the key's
// history what has become of the version, as it does after a coordinator has died.

// Copy keeps a record of another store, unless the nodes know better. It returns the record that they have then.
func (s *Store) Copy(
	ctx context.Context, request coord.IdempotentRequest, record coord.IdempotencyRecord,
) (coord.IdempotencyRecord, error) {
	key, err := s.locate(ctx, &request)
	if err != nil {
		return coord.IdempotencyRecord{}, err
	}
	update := s.update(key, coord.Invitation{}, &request, func(held *coord.IdempotencyRecord) bool {
		// While the other store decides, a later version means that it has retracted this one. The round can find a
		// decision of the nodes only under the epoch of the upgrade, which this coordinator then knows.
		order := held.Version.Compare(&record.Version)
		isRetracted := order < 0 && !s.options.NodesDecide()
		isCompleted := order == 0 && held.Level < record.Level
		if held.State != 0 && !isRetracted && !isCompleted {
			return false
		}
		*held = record
		return true
	})

	// The records of another store count towards no quota, and must not displace the tenant's leases and receipts.
	counted := update.Update
	update.Update = func(found coord.State, now time.Time) (coord.Mutation, any) {
		change, response := counted(found, now)
		change.Type = coord.TypeString
		return change, response
	}
	return recordOf(s.keys.Update(inKeyspace(ctx, &request), coord.Free{}, update))
}

// Restored returns the record that a restore may have brought for a request, or the zero record. It asks the nodes
// only for one TTL after the last change of a restored tenant.
func (s *Store) Restored(ctx context.Context, request coord.IdempotentRequest) (coord.IdempotencyRecord, error) {
	tenant, err := s.tenantOf(ctx, &request)
	if err != nil {
		return coord.IdempotencyRecord{}, err
	}
	if !tenant.MayHaveRestoredRecords(time.Now(), s.options.Lifetime.TTL) {
		return coord.IdempotencyRecord{}, nil
	}
	return s.find(ctx, &request)
}

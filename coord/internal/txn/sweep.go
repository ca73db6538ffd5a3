package txn

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// sweepWindow limits how many abandoned transaction records are deleted concurrently.
const sweepWindow = 8

// Sweep cleans up after dead coordinators, in case no request does. found holds locked keys, whose locks are removed,
// and abandoned transaction records, which are deleted. A record stays if the record has changed since the scan.
func (m *Manager) Sweep(ctx context.Context, found []cluster.FoundKey) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(sweepWindow)
	for _, k := range found {
		tenant := coord.TenantOfKeyspace(k.Keyspace)
		if lock := k.Newest.Lock; lock != nil {
			m.Follow(tenant, k.Key, lock.ID)
			continue
		}
		group.Go(func() error { return m.deleteRecord(ctx, tenant, k.Key, k.Newest.Change()) })
	}
	return group.Wait()
}

// deleteRecord deletes a transaction record that still has the scanned version. A commit in it is applied first.
func (m *Manager) deleteRecord(ctx context.Context, tenant, key string, scanned coord.ChangeID) error {
	_, err := m.replace(ctx, tenant, key, coord.TransactionID{}, func(record *coord.State) coord.Mutation {
		if record.Change != scanned {
			return coord.Mutation{} // A coordinator may be using the record again.
		}
		return coord.Mutation{Kind: coord.MutationDelete}
	})
	if err != nil {
		return fmt.Errorf("delete record %q of tenant %q: %w", key, tenant, err)
	}
	return nil
}

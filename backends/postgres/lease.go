package postgres

import (
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
)

// AcquireLease implements coord.Metadata. Leases end by the database's clock.
func (s *Store) AcquireLease(ctx context.Context, name, holder string, ttl time.Duration) (owned bool, err error) {
	doing := fmt.Sprintf("acquire lease %q for %q", name, holder)
	if ttl <= 0 {
		return false, fmt.Errorf("%s: it would end after %v, want a time from now", doing, ttl)
	}
	err = s.db.retrying(ctx, func(ctx context.Context) error {
		changed, err := s.db.pool.Exec(ctx,
			`INSERT INTO leases (name, holder, ends) VALUES ($1, $2, clock_timestamp() + $3::interval)
			ON CONFLICT (name) DO UPDATE SET holder = excluded.holder, ends = clock_timestamp() + $3::interval
			WHERE leases.holder = excluded.holder OR leases.ends <= clock_timestamp()`, name, holder, ttl)
		owned = changed.RowsAffected() > 0
		return err
	})
	return owned, failed(ctx, doing, err)
}

// ReleaseLease implements coord.Metadata.
func (s *Store) ReleaseLease(ctx context.Context, name, holder string) error {
	return failed(ctx, fmt.Sprintf("release lease %q of %q",
		name, holder), s.db.Update(ctx, func(tx sqlstore.Tx) error {
		return tx.Exec("DELETE FROM leases WHERE name = $1 AND holder = $2", name, holder)
	}))
}

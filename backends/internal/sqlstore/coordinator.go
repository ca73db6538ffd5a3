package sqlstore

import (
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Announce implements coord.Metadata, and also removes all expired announcements.
func (s *Store) Announce(ctx context.Context, self coord.RunningCoordinator, ttl time.Duration) error {
	doing := fmt.Sprintf("announce coordinator %q", self.Writer.ID)
	err := s.update(ctx, doing, func(tx Tx) error {
		return tx.Exec(
			`INSERT INTO coordinators (node_id, incarnation, version, started_at, grpc_address, ops_address, ends,
			oldest_cluster_version, newest_cluster_version)
			SELECT $1, $2, $3, $4, $5, $6, now + $7, $8, $9 FROM (SELECT `+s.dialect.Now+` AS now) AS clock WHERE true
			ON CONFLICT (node_id) DO UPDATE SET incarnation = excluded.incarnation,
			version = excluded.version, started_at = excluded.started_at,
			grpc_address = excluded.grpc_address, ops_address = excluded.ops_address, ends = excluded.ends,
			oldest_cluster_version = excluded.oldest_cluster_version,
			newest_cluster_version = excluded.newest_cluster_version
			WHERE coordinators.incarnation <= excluded.incarnation`,
			self.Writer.ID, int64(self.Writer.Incarnation), self.Version, self.StartedAt.Unix(),
			self.GRPCAddress, self.OpsAddress, int64(ttl),
			int64(self.Supports.Oldest), int64(self.Supports.Newest))
	})
	if err != nil {
		return err
	}
	// After an outage all announcements have expired.
	// In one transaction, each coordinator would hold its own row and wait for the other rows.
	return s.update(ctx, doing, func(tx Tx) error {
		return tx.Exec("DELETE FROM coordinators WHERE ends <= " + s.dialect.Now)
	})
}

// Coordinators implements coord.Metadata.
func (s *Store) Coordinators(ctx context.Context) ([]coord.RunningCoordinator, error) {
	return readList(ctx, s, "list coordinators", scanCoordinator,
		`SELECT node_id, incarnation, version, started_at, grpc_address, ops_address,
			oldest_cluster_version, newest_cluster_version FROM coordinators WHERE ends > `+
			s.dialect.Now+` ORDER BY node_id`)
}

func scanCoordinator(r Row) (coord.RunningCoordinator, error) {
	var c coord.RunningCoordinator
	var started int64
	err := r.Scan(&c.Writer.ID, &c.Writer.Incarnation, &c.Version, &started, &c.GRPCAddress,
		&c.OpsAddress, &c.Supports.Oldest, &c.Supports.Newest)
	c.StartedAt = time.Unix(started, 0).UTC()
	return c, err
}

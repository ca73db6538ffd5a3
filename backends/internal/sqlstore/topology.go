package sqlstore

import (
	"context"
	"fmt"
	"math"

	"github.com/pairdb/coordinator/coord"
)

// Topology implements coord.Metadata.
func (s *Store) Topology(ctx context.Context) (coord.Topology, error) {
	t, _, err := s.NewerTopology(ctx, 0)
	return t, err
}

// NewerTopology implements coord.Metadata.
func (s *Store) NewerTopology(ctx context.Context, than uint64) (t coord.Topology, newer bool, err error) {
	if than > math.MaxInt64 {
		return t, false, nil // Topology versions are stored as int64, so none exceeds this argument.
	}
	err = s.read(ctx, "read topology", func(tx Tx) (err error) {
		var version, epoch uint64
		var document []byte
		newer, err = tx.Get([]any{&version, &epoch, &document},
			"SELECT version, epoch, document FROM topology WHERE version > $1", than)
		if err != nil || !newer {
			return err
		}
		s.topologyBytes.Add(int64(len(document)))
		t, err = coord.DecodeTopology(document)
		if err == nil && (t.Version != version || t.Epoch != epoch) {
			err = fmt.Errorf("%w: version %d and epoch %d are stored as version %d and epoch %d",
				coord.ErrCorrupt, t.Version, t.Epoch, version, epoch)
		}
		return err
	})
	if err != nil {
		return coord.Topology{}, false, err
	}
	return t, newer, nil
}

// SetTopology implements coord.Metadata. No tenant is created or deleted while the topology is replaced.
func (s *Store) SetTopology(ctx context.Context, step coord.TopologyStep) error {
	doing := fmt.Sprintf("set topology of version %d", step.Next.Version)
	return s.replaceTopology(ctx, doing, step.Next.Version-1, &step.Next, func(tx Tx) error {
		var fewest, most int
		// SQLite reads every tenant if one SELECT has both aggregates.
		if _, err := tx.Get([]any{&fewest, &most}, `SELECT coalesce((SELECT min(replication_factor) FROM tenants), 0),
			coalesce((SELECT max(replication_factor) FROM tenants), 0)`); err != nil {
			return err
		}
		if err := step.CheckReplicas(fewest, most); err != nil || step.Resize == nil {
			return err
		}
		return tx.Exec("UPDATE tenants SET replication_factor = $2, since = $3, "+
			s.touch(0)+" WHERE id = $1 AND keyspace = $4",
			step.Resize.Tenant, step.Resize.ReplicationFactor, step.Next.Epoch, step.Resize.Keyspace)
	})
}

// replaceTopology replaces the topology if the stored topology has the given version. The same transaction runs the
// function in the last argument, and the schema migrations that the new cluster version allows.
func (s *Store) replaceTopology(
	ctx context.Context, doing string, version uint64, next *coord.Topology, others func(Tx) error,
) error {
	document, err := next.Encode()
	if err != nil {
		return fmt.Errorf("%s: %w", doing, err)
	}
	if next.Epoch > math.MaxInt64 {
		return fmt.Errorf("%s: epoch %d is above %d", doing, next.Epoch, math.MaxInt64)
	}

	s.topologyBytes.Add(int64(len(document)))
	return s.update(ctx, doing, func(tx Tx) error {
		if err := s.dialect.Schema.Migrate(tx, next.ClusterVersion()); err != nil {
			return err
		}

		// The row stays locked until the commit. Otherwise two coordinators could both replace one version, and issue
		// the same epoch for different rings.
		var current uint64
		if _, err := tx.Get([]any{&current}, "SELECT version FROM topology"+s.dialect.ForUpdate); err != nil {
			return err
		}
		if current != version {
			return fmt.Errorf("%w: %s: the current version is %d", coord.ErrMigrationConflict, doing, current)
		}

		if err := others(tx); err != nil {
			return err
		}
		return tx.Exec("UPDATE topology SET version = $1, epoch = $2, document = $3",
			next.Version, next.Epoch, document)
	})
}

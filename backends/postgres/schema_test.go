package postgres

import (
	"errors"
	"testing"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
	"github.com/pairdb/coordinator/backends/internal/sqlstore/schematest"
	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func builds(t *testing.T, opts Options) schematest.Build {
	return func(later ...sqlstore.Migration) (coord.Metadata, sqlstore.DB, error) {
		opts := opts
		opts.later = later
		s, err := Open(t.Context(), opts)
		if err != nil {
			return nil, nil, err
		}
		t.Cleanup(func() { closed(t, s) })
		return s, s.db, nil
	}
}

func TestSchemaMigrations(t *testing.T) {
	schematest.Run(t, func(t *testing.T) schematest.Build {
		return builds(t, Options{URL: postgrestest.Shared(t).Database(t)})
	})
}

// The server ends the connection of a migration halfway, as it does when a coordinator dies.
func TestInterruptedMigration(t *testing.T) {
	opts := Options{URL: postgrestest.Shared(t).Database(t)}
	must.Succeed(t, found(t, opened(t, opts)))
	const create = "CREATE TABLE owners (name TEXT);"
	opts.later = []sqlstore.Migration{
		{
			ClusterVersion: coord.NewestClusterVersion,
			Script:         create + "SELECT pg_terminate_backend(pg_backend_pid()); SELECT pg_sleep(60)",
		},
	}
	if _, err := Open(t.Context(), opts); !errors.Is(err, coord.ErrMetadataUnavailable) {
		t.Fatalf("got %v, want ErrMetadataUnavailable", err)
	}
	opts.later[0].Script = create
	must.Value(opened(t, opts).db.pool.Exec(t.Context(), "SELECT name FROM owners"))(t)
}

// found stores the first topology of a new cluster, which applies all migrations.
func found(t *testing.T, s *Store) error {
	first := coord.Topology{Version: 1, Epoch: coord.NewestClusterVersion.FirstEpoch()}
	return s.SetTopology(t.Context(), coord.TopologyStep{Next: first})
}

// A read of a tenant locks the table of tenants before that of the topology.
func TestTriggersAreDroppedBesideAReadOfTenants(t *testing.T) {
	ctx := t.Context()
	s := opened(t, Options{URL: postgrestest.Shared(t).Database(t)})
	count := func(rows string) (n int) {
		must.Succeed(t, s.db.pool.QueryRow(ctx, "SELECT count(*) FROM "+rows).Scan(&n))
		return n
	}
	read := must.Value(s.db.pool.Begin(ctx))(t)
	defer read.Rollback(ctx)
	must.Value(read.Exec(ctx, "SELECT id FROM tenants"))(t)

	migrated := make(chan error, 1)
	go func() { migrated <- found(t, s) }()
	const waiting = "pg_stat_activity WHERE datname = current_database() AND wait_event IN ('PgSleep', 'relation')"
	must.Eventually(t, "the migration waits", func() bool { return count(waiting) > 0 })
	must.Value(read.Exec(ctx, "SELECT epoch FROM topology"))(t)
	must.Succeed(t, read.Commit(ctx))

	must.Succeed(t, <-migrated)
	if n := count("pg_trigger WHERE tgname = 'announce'"); n != 0 {
		t.Errorf("%d triggers are left", n)
	}
}

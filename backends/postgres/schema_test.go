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
	const create = "CREATE TABLE owners (name TEXT);"
	opts.later = []sqlstore.Migration{
		{ClusterVersion: 1, Script: create + "SELECT pg_terminate_backend(pg_backend_pid()); SELECT pg_sleep(60)"},
	}
	if _, err := Open(t.Context(), opts); !errors.Is(err, coord.ErrMetadataUnavailable) {
		t.Fatalf("got %v, want ErrMetadataUnavailable", err)
	}
	opts.later[0].Script = create
	must.Value(opened(t, opts).db.pool.Exec(t.Context(), "SELECT name FROM owners"))(t)
}

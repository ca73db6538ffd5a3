//go:build ci || soak

package postgres

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/internal/sqlstore/schematest"
	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func TestStatementsReadFewRows(t *testing.T) { testPlans(t, 10_000) }

// testPlans gives the store a single connection, because only a connection knows the counts that it has
// not yet reported.
func testPlans(t *testing.T, rows int) {
	s := opened(t, Options{
		URL:              postgrestest.Shared(t).Database(t),
		MaxConnections:   1,
		StatementTimeout: time.Hour,
		ConnMaxLifetime:  24 * time.Hour,
	})
	rowsRead := func() (n int64) {
		err := s.db.pool.QueryRow(t.Context(),
			`SELECT sum(pg_stat_get_tuples_returned(oid) + pg_stat_get_xact_tuples_returned(oid))::bigint
			FROM pg_class WHERE relnamespace = current_schema()::regnamespace`).Scan(&n)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	d := schematest.Database{
		DB: s.db, Tables: "SELECT tablename::text FROM pg_tables WHERE schemaname = current_schema()",
		Blob: "''::bytea", Cost: rowsRead, Limit: 100,
		Rows: map[string]string{
			"leases":              "id, 'c1', now()",
			"idempotency_records": "", // No statement uses this table.
		},
	}
	must.Value(s.db.pool.Exec(t.Context(), "ALTER TABLE tenants DISABLE TRIGGER announce"))(t)
	d.Fill(t, rows)
	must.Value(s.db.pool.Exec(t.Context(), "ANALYZE"))(t)
	for _, mode := range []string{"force_custom_plan", "force_generic_plan"} {
		t.Run(mode, func(t *testing.T) {
			must.Value(s.db.pool.Exec(t.Context(), "SET plan_cache_mode = "+mode))(t)
			schematest.RunPlans(t, d, rows, s, s)
		})
	}
}

package postgres

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
	"github.com/pairdb/coordinator/coord"
)

//go:embed migrations/1_tables.sql
var tables string

//go:embed migrations/2_drop_unused.sql
var dropUnused string

//go:embed migrations/2_tenant_changes.sql
var tenantChanges string

//go:embed migrations/3_tenant_state.sql
var tenantState string

// schema returns the table definitions of this build, for the connection's current Postgres schema.
func (s settings) schema() sqlstore.Schema {
	const current = "SELECT oid::bigint FROM pg_catalog.pg_namespace WHERE nspname = current_schema()"
	return sqlstore.Schema{
		Migrations: append([]sqlstore.Migration{
			{ClusterVersion: 1, Script: tables},
			{ClusterVersion: coord.ClusterVersion4, Script: dropUnused + tenantChanges},
			{ClusterVersion: coord.ClusterVersion8, Script: tenantState},
		}, s.later...),
		// Functions such as to_regclass use a cache, which may miss tables created while this process
		// waited for the lock.
		Exists: "SELECT 1 FROM pg_catalog.pg_class WHERE relname = $1 AND relnamespace = (" + current + ")::oid",
		// Only the context limits the wait for another coordinator. The migration runs with the usual timeouts,
		// because a migration blocks all other statements on a table, even if the migrating client hangs.
		Lock: func(tx sqlstore.Tx) error {
			if err := limitTransaction(tx, settings{idle: s.idle}); err != nil {
				return err
			}
			var namespace int64
			if _, err := tx.Get([]any{&namespace}, current); err != nil {
				return err
			}
			if err := tx.Exec("SELECT pg_advisory_xact_lock($1)",
				lockKey("schema", fmt.Sprint(namespace))); err != nil {
				return err
			}
			return limitTransaction(tx, s)
		},
		// A prepared statement cannot have several commands, but a DO block can execute several commands.
		Run: func(tx sqlstore.Tx, script string) error {
			return tx.Exec("DO $block$ BEGIN EXECUTE $script$" + script + "$script$; END $block$")
		},
	}
}

// tableNames returns the names of the tables that the migrations create.
func tableNames() (names []string) {
	for _, definition := range strings.Split(tables+tenantChanges, "CREATE TABLE ")[1:] {
		name, _, _ := strings.Cut(definition, " ")
		names = append(names, name)
	}
	return names
}

// Ping implements coord.Metadata. Ping also fails if a single table is off limits, which would otherwise stop
// one kind of work unnoticed.
func (s *Store) Ping(ctx context.Context) error {
	const missing = `SELECT name, privilege
		FROM unnest(string_to_array($1, ',')) name, unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) privilege
		WHERE NOT has_table_privilege(to_regclass(name)::oid, privilege) LIMIT 1`
	if err := s.Store.Ping(ctx); err != nil {
		return err
	}
	var table, privilege string
	err := s.db.Read(ctx, func(tx sqlstore.Tx) error {
		_, err := tx.Get([]any{&table, &privilege}, missing, strings.Join(tableNames(), ","))
		return err
	})
	if err == nil && table != "" {
		err = fmt.Errorf("the user lacks %s on table %s (SQLSTATE %s)", privilege, table, codeNoPrivilege)
	}
	return failed(ctx, "ping", err)
}

// limitTransaction sets the timeouts for the rest of a transaction. 0 means no limit.
func limitTransaction(tx sqlstore.Tx, s settings) error {
	return tx.Exec(`SELECT set_config('statement_timeout', $1, true), set_config('lock_timeout', $2, true),
		set_config('idle_in_transaction_session_timeout', $3, true)`, milliseconds(s.statement),
		milliseconds(s.lock), milliseconds(s.idle))
}

// openSchema creates or migrates the tables in a single transaction, which also works through a pooler.
func (s settings) openSchema(ctx context.Context, conn *pgx.Conn) error {
	schema := s.schema()
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return schema.Open(runner(ctx, tx)) })
}

// lockKey returns the number of a lock that lasts for one transaction. All schemas of a database share the numbers,
// so scope identifies the schema or the store.
func lockKey(kind, scope string) int64 {
	sum := sha256.Sum256(fmt.Appendf(nil, "pairdb %s %s ", kind, scope))
	return int64(binary.BigEndian.Uint64(sum[:]))
}

package sqlite

import (
	"context"
	_ "embed"
	"fmt"

	sqlite3 "modernc.org/sqlite/lib"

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

// applicationID marks a file as PairDB metadata. The first migration stores the id, whose bytes spell "PRDB".
const applicationID = 0x50524442

// newSchema returns the schema of this build. Tests add later migrations.
func newSchema(later ...sqlstore.Migration) sqlstore.Schema {
	return sqlstore.Schema{
		Migrations: append([]sqlstore.Migration{
			{ClusterVersion: 1, Script: tables},
			{ClusterVersion: coord.ClusterVersion4, Script: dropUnused + tenantChanges},
			{ClusterVersion: coord.ClusterVersion8, Script: tenantState},
		}, later...),
		Exists: "SELECT 1 FROM sqlite_schema WHERE name = $1",
		Run:    func(tx sqlstore.Tx, script string) error { return tx.Exec(script) },
	}
}

// checkApplication fails unless the file is empty or PairDB metadata.
func (s *Store) checkApplication(ctx context.Context) error {
	var application, objects int
	err := s.db.Update(ctx, func(tx sqlstore.Tx) error {
		_, err := tx.Get([]any{&application, &objects},
			"SELECT (SELECT application_id FROM pragma_application_id), (SELECT count(*) FROM sqlite_schema)")
		return err
	})
	switch {
	case resultCode(err) == sqlite3.SQLITE_NOTADB:
		return fmt.Errorf("it is a file of another kind, expected an SQLite database or no file yet: %w", err)
	case err != nil:
		return failed(ctx, "read the application id", err)
	case application != applicationID && (application != 0 || objects != 0):
		return fmt.Errorf("it is an SQLite database of another application (application id %#x), "+
			"expected PairDB metadata (%#x) or no file yet",
			application, applicationID)
	}
	return nil
}

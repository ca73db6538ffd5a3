package sqlite

import (
	"testing"

	"modernc.org/sqlite"

	"github.com/pairdb/coordinator/backends/internal/sqlstore/schematest"
)

func TestStatementsReadFewPages(t *testing.T) { testPlans(t, 20_000) }

// testPlans uses a store in memory, which runs the statements of a file on a single connection.
func testPlans(t *testing.T, rows int) {
	m, err := OpenMemory(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	pagesRead := func() (pages int64) {
		conn, err := m.db.Conn(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if err := conn.Raw(func(driver any) error {
			hits, _, err := driver.(*cachingConn).driverConn.(sqlite.DBStatus).Status(sqlite.DBStatusCacheHit, false)
			pages = int64(hits)
			return err
		}); err != nil {
			t.Fatal(err)
		}
		return pages
	}
	d := schematest.Database{
		DB:     connection{m.db},
		Tables: "SELECT name FROM sqlite_schema WHERE type = 'table'",
		Blob:   "x'00'",
		Cost:   pagesRead,
		Limit:  150,
	}
	d.Fill(t, rows)
	schematest.RunPlans(t, d, rows, m, m)
}

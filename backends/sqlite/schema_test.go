package sqlite

import (
	"path/filepath"
	"testing"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
	"github.com/pairdb/coordinator/backends/internal/sqlstore/schematest"
	"github.com/pairdb/coordinator/coord"
)

func TestSchemaMigrations(t *testing.T) {
	schematest.Run(t, func(t *testing.T) schematest.Build {
		path := filepath.Join(t.TempDir(), "m.db")
		return func(later ...sqlstore.Migration) (coord.Metadata, sqlstore.DB, error) {
			s, err := Open(t.Context(), Options{Path: path, later: later})
			if err != nil {
				return nil, nil, err
			}
			t.Cleanup(func() { closed(t, s) })
			return s, s.db, nil
		}
	})
}

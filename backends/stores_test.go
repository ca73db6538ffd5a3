package backends

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/pairdb/coordinator/backends/badger"
	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// A later release may have changed only the topology, and no table.
func TestAnOldBuildOpensNoFurtherStore(t *testing.T) {
	for name, document := range map[string]string{
		"readable":   `{"format":100,"version":1,"epoch":99000000000}`,
		"unreadable": `{"format":100,"version":1,"epoch":99000000000,"nodes":{}}`,
	} {
		t.Run(name, func(t *testing.T) {
			o := Options{
				SQLite:  &sqlite.Options{Path: filepath.Join(t.TempDir(), "m.db")},
				Badger:  &badger.IdempotencyOptions{Dir: t.TempDir()},
				NodeID:  "c1",
				Opening: func(string, func(context.Context) error) {},
				Waiting: func(_ string, err error) { must.Succeed(t, err) },
			}
			store, err := sqlite.Open(t.Context(), *o.SQLite)
			must.Succeed(t, err)
			must.Succeed(t, store.Close())
			db, err := sql.Open("sqlite", o.SQLite.Path)
			must.Succeed(t, err)
			_, err = db.ExecContext(t.Context(), "UPDATE topology SET version = 1, epoch = 99000000000, document = $1",
				[]byte(document))
			must.Succeed(t, errors.Join(err, db.Close()))

			var stores Stores
			err = stores.Open(t.Context(), o)
			must.Succeed(t, stores.Close())
			if !errors.Is(err, coord.ErrClusterVersion) || errors.Is(err, coord.ErrMetadataUnavailable) {
				t.Errorf("got %v, want ErrClusterVersion alone, so that nobody retries", err)
			}
			if files, err := os.ReadDir(o.Badger.Dir); err != nil || len(files) > 0 {
				t.Errorf("the idempotency store has %d files, %v", len(files), err)
			}
		})
	}
}

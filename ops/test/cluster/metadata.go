package cluster

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	driver "modernc.org/sqlite"

	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

// No cluster test cuts the power of the metadata store, so its syncs would only take time: more than half of that of a
// short test. The tests of package sqlite, and all process tests, keep them.
func init() {
	driver.RegisterConnectionHook(func(conn driver.ExecQuerierContext, _ string) error {
		_, err := conn.ExecContext(context.Background(), "PRAGMA synchronous = OFF", nil)
		return err
	})
}

// Dump is the content of the metadata store at one moment: the rows of each table.
type Dump map[string][][]any

// DumpMetadata copies the metadata store.
func (c *Cluster) DumpMetadata() Dump {
	dump := Dump{}
	c.inMetadata(c.metadataPath, func(tx *sql.Tx) error {
		tables, err := selectRows(tx, "SELECT name FROM sqlite_schema WHERE type = 'table'")
		for _, table := range tables {
			if err == nil {
				name := table[0].(string)
				dump[name], err = selectRows(tx, "SELECT * FROM "+name)
			}
		}
		return err
	})
	return dump
}

// RevertMetadata makes the metadata store go back to a dump. Running coordinators
// are not told.
func (c *Cluster) RevertMetadata(dump Dump) {
	c.Logf("the metadata store goes back")
	c.restoreDump(c.metadataPath, dump)
}

// NewStore returns another metadata store, with the contents of a dump.
func (c *Cluster) NewStore(dump Dump) *sqlite.Store {
	path := filepath.Join(filepath.Dir(c.metadataPath), c.uniqueID(), "metadata.db")
	c.Must(os.Mkdir(filepath.Dir(path), 0o700))
	store, err := sqlite.Open(c.ctx, sqlite.Options{Path: path})
	c.Must(err)
	c.extras = append(c.extras, func() { c.Must(store.Close()) })
	if _, migrated := dump[changeLog]; migrated {
		first := coord.Topology{Version: 1, Epoch: coord.ClusterVersion4.FirstEpoch()}
		c.Must(store.SetTopology(c.ctx, coord.TopologyStep{Next: first})) // This creates the log and its triggers.
	}
	c.restoreDump(path, dump)
	return store
}

// changeLog is the table that triggers fill while other tables are restored, and that is therefore restored last.
const changeLog = "tenant_changes"

func (c *Cluster) restoreDump(path string, dump Dump) {
	c.inMetadata(path, func(tx *sql.Tx) (err error) {
		err = restoreColumns(tx, dump)
		tables := slices.Sorted(maps.Keys(dump))
		if at := slices.Index(tables, changeLog); at >= 0 {
			tables = append(slices.Delete(tables, at, at+1), changeLog)
		}
		for _, table := range tables {
			if table == "hints" {
				continue // The table is always empty, and cluster version 4 drops it.
			}
			_, failed := tx.Exec("DELETE FROM " + table)
			err = errors.Join(err, failed)
			for _, row := range dump[table] {
				_, failed := tx.Exec(fmt.Sprintf("INSERT INTO %s VALUES (%s)",
					table, strings.Join(slices.Repeat([]string{"?"}, len(row)), ",")), row...)
				err = errors.Join(err, failed)
			}
		}
		return err
	})
}

// addedColumns are the columns that migrations add to the table of tenants, in their order.
var addedColumns = []struct {
	migration        int
	name, definition string
}{
	{2, "partition_by", "INTEGER NOT NULL DEFAULT 0"},
	{2, "frozen", "INTEGER NOT NULL DEFAULT 0"},
	{2, "audit", "INTEGER NOT NULL DEFAULT 0"},
	{3, "state", "TEXT NOT NULL DEFAULT ''"},
}

// restoreColumns applies or undoes the parts of migrations that cannot run twice, so that the tables fit a dump.
func restoreColumns(tx *sql.Tx, dump Dump) error {
	if dump["pairdb_migrations"] == nil {
		return nil // A dump of single tables leaves the schema alone.
	}
	for _, column := range addedColumns {
		found, err := selectRows(tx, "SELECT 1 FROM pragma_table_info('tenants') WHERE name = '"+column.name+"'")
		switch migrated := len(dump["pairdb_migrations"]) >= column.migration; {
		case err != nil:
		case migrated && len(found) == 0:
			_, err = tx.Exec("ALTER TABLE tenants ADD COLUMN " + column.name + " " + column.definition)
		case !migrated && len(found) > 0:
			_, err = tx.Exec("ALTER TABLE tenants DROP COLUMN " + column.name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// EmptyDump returns the metadata store at the moment of its creation.
func (c *Cluster) EmptyDump() Dump { return c.emptyMetadata }

func (c *Cluster) inMetadata(path string, f func(*sql.Tx) error) {
	synctest.Wait() // no other transaction is open
	db, err := sql.Open("sqlite", "file:"+path+"?_txlock=immediate&_busy_timeout=5000")
	c.Must(err)
	defer db.Close()
	tx, err := db.Begin()
	c.Must(err)
	c.Must(errors.Join(f(tx), tx.Commit()))
}

func selectRows(tx *sql.Tx, query string) (all [][]any, err error) {
	rows, err := tx.Query(query)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	for err == nil && rows.Next() {
		row := make([]any, len(columns))
		places := make([]any, len(columns))
		for i := range row {
			places[i] = &row[i]
		}
		err = rows.Scan(places...)
		for i, value := range row {
			if blob, ok := value.([]byte); ok && blob == nil {
				row[i] = []byte{} // nil would be stored as NULL
			}
		}
		all = append(all, row)
	}
	return all, errors.Join(err, rows.Err())
}

// Tenants creates tenants, and writes a key of each, even if its creation has failed. No
// acknowledged write may be lost.
func Tenants() Workload {
	return func(c *Cluster) func() {
		var written []string
		c.Client(4*time.Second, func() {
			id := c.uniqueID()
			c.send(false, func(ctx context.Context, e *engine.Coordinator) error {
				_, err := e.Tenants.CreateTenant(ctx, coord.TenantSpec{ID: id, ReplicationFactor: 3})
				return err
			})
			if c.send(false, func(ctx context.Context, e *engine.Coordinator) error {
				_, err := e.KV.Write(ctx, coord.Free{}, coord.WriteRequest{Tenant: id, Key: "k", Value: []byte("v")})
				return err
			}).outcome == succeeded {
				written = append(written, id)
			}
		})
		return func() {
			for _, id := range written {
				_, err := c.Engine().Locks.Read(c.ctx, coord.Free{}, coord.ReadRequest{Tenant: id, Key: "k"})
				if err != nil {
					c.Errorf("the key of tenant %s: %v", id, err)
				}
			}
		}
	}
}

package schematest

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
	"github.com/pairdb/coordinator/coord"
)

// Database is a database under test.
type Database struct {
	DB sqlstore.DB
	// Tables is a query for the names of all tables.
	Tables string
	// Blob is a binary literal, which replaces BLOB in sample rows.
	Blob string
	// Rows has the sample rows of the tables that only this kind of database fills, in the form of sampleRows.
	Rows map[string]string
	// Cost returns how much the database has read so far. One checked call of a store may add at most Limit.
	Cost  func() int64
	Limit int64
}

// sampleRows has the values of a table's row number i, whose key is id. The tables without values stay small:
// their rows stand for processes, nodes or migrations of the schema. Every tenant was deleted and created again.
var sampleRows = map[string]string{
	"tenants":            "id, 1 + i % 3, 1, 1, 0, 0, 0, 0, id, 0",
	"tenant_generations": "id, 1",
	"deleted_keyspaces":  "id",
	"checkpoints":        "id, BLOB",
	"hints":              "", // No statement uses this table.
	"tenant_changes":     "", // Triggers fill this table.

	"backlogs": "", "coordinators": "", "identities": "", "topology": "", "pairdb_migrations": "", "pairdb_schema": "",
}

// idDigits pads the ids of sample rows, so that a scan of a whole table reads many database pages.
const idDigits = "0000000000000000000000000000000000000000"

func id(i int) string { return fmt.Sprint(idDigits, 10_000_000+i) }

// Fill inserts the given number of sample rows into each table that can grow.
func (d Database) Fill(t *testing.T, rows int) {
	t.Helper()
	err := d.DB.Update(t.Context(), func(tx sqlstore.Tx) error {
		var tables []string
		err := tx(d.Tables, [][]any{nil}, func(_ int, r sqlstore.Row) error {
			tables = append(tables, "")
			return r.Scan(&tables[len(tables)-1])
		})
		for _, table := range tables {
			values, known := sampleRows[table]
			if !known {
				values, known = d.Rows[table]
			}
			if !known {
				t.Errorf("table %s has no sample rows", table)
			}
			if values != "" && err == nil {
				err = tx.Exec(fmt.Sprintf(
					`WITH RECURSIVE numbers (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM numbers WHERE i < %d)
					INSERT INTO %s SELECT %s FROM (SELECT i, '%s' || (10000000 + i) AS id FROM numbers) AS ids`,
					rows, table, strings.ReplaceAll(values, "BLOB", d.Blob), idDigits))
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// Call is the name of a method and the arguments after the context.
type Call []any

// Check makes the calls, and then calls the remaining methods of the interface I that take only a context.
// A call without arguments exempts a method that needs arguments.
func Check[I any](t *testing.T, d Database, store I, calls ...Call) {
	t.Helper()
	methods := reflect.TypeFor[I]()
	listed := map[any]bool{"Close": true}
	for _, call := range calls {
		listed[call[0]] = true
	}
	for m := range methods.Methods() {
		if !listed[m.Name] && m.Type.NumIn() != 1 {
			t.Errorf("method %s has no sample call", m.Name)
		} else if !listed[m.Name] {
			calls = append(calls, Call{m.Name})
		}
	}
	for _, call := range calls {
		method := reflect.ValueOf(store).MethodByName(call[0].(string))
		args := []reflect.Value{reflect.ValueOf(t.Context())}
		if len(call) == 1 && method.Type().NumIn() > 1 {
			continue
		}
		for i, arg := range call[1:] {
			args = append(args, reflect.ValueOf(arg).Convert(method.Type().In(i+1)))
		}
		d.Measure(t, call[0].(string), func() error {
			results := method.Call(args)
			err, _ := results[len(results)-1].Interface().(error)
			return err
		})
	}
}

// Measure fails the test if f fails, or makes the database read more than Database.Limit.
func (d Database) Measure(t *testing.T, what string, f func() error) {
	t.Helper()
	before := d.Cost()
	if err := f(); err != nil {
		t.Errorf("%s: %v", what, err)
	}
	if cost := d.Cost() - before; cost > d.Limit {
		t.Errorf("%s reads %d, want at most %d", what, cost, d.Limit)
	}
}

// RunPlans checks the metadata and hints of a database that Fill has given the number of rows. It can be repeated.
func RunPlans(t *testing.T, d Database, rows int, metadata coord.Metadata, hints coord.BacklogStore) {
	t.Helper()
	const page = 3
	middle := id(rows / 2)
	stored, err := metadata.Topology(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	next := stored
	restored := stored
	next.Version = stored.Version + 1
	restored.Version = stored.Version + 2
	Check(t, d, metadata,
		Call{"AcquireIdentity"}, // A coordinator acquires an id only at the start.
		Call{"Announce", coord.RunningCoordinator{Writer: coord.Writer{ID: "c1"}}, time.Minute},
		Call{"AcquireLease", middle, "c1", time.Minute}, Call{"ReleaseLease", middle, "c1"},
		Call{"Checkpoint", middle}, Call{"SaveCheckpoint", middle, []byte("x")},
		Call{"SaveCheckpoint", middle, []byte(nil)},
		Call{"Tenant", middle}, Call{"Tenants", middle, page}, Call{"TenantRecords", middle, page},
		Call{"ChangedRecords", coord.ChangePosition{}},
		Call{"SetTenantLimits", middle, coord.LimitsChange{}},
		Call{"SetTenant"}, // These tables are from before migration 2, and lack its columns.
		Call{"CreateTenant", coord.TenantSpec{ID: "new", ReplicationFactor: 3}, 0}, Call{"DeleteTenant", "new"},
		Call{"Revoke", coord.Revocation{Subject: "new", Before: 1}},
		Call{"CommitTenant", coord.TenantRecord{ID: middle}},
		Call{"DeletedKeyspaces", middle, page}, Call{"ForgetKeyspace", middle},
		Call{"NewerTopology", 0}, Call{"SetTopology", coord.TopologyStep{Next: next}},
		Call{
			"Restore", coord.Restoration{
				Replaces: next.Version, Topology: restored, Tenants: []coord.TenantRecord{{ID: middle}},
			},
		},
	)
	if err := d.DB.Update(t.Context(), func(tx sqlstore.Tx) error {
		return tx.Exec("INSERT INTO backlogs VALUES ('n0', $1, $1, $2) ON CONFLICT DO NOTHING", rows, make([]byte, 512))
	}); err != nil {
		t.Fatal(err)
	}
	Check(t, d, hints,
		Call{"MarkDirty", "n1", []uint16{1}}, Call{"DirtyRanges", "n1"}, Call{"MarkClean", "n1", []uint16{1}},
	)
}

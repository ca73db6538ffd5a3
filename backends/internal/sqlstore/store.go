// Package sqlstore keeps tenants, the topology, checkpoints and dirty ranges in an SQL database. Packages postgres and
// sqlite connect to the database, define the Schema, and add what needs more than SQL: node ids and leases.
//
// The command "go test ./backends/sqlite ./backends/postgres" tests this package.
package sqlstore

import (
	"context"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
)

// DB is a database with the tables of this package.
type DB interface {
	// Read calls f, which must only read. Read may call f more than once.
	Read(ctx context.Context, f func(Tx) error) error
	// Update calls f in a transaction, and commits if f returns nil. Each statement sees all earlier commits.
	Update(ctx context.Context, f func(Tx) error) error
}

// Tx runs a statement once for each list of arguments, all in one round trip. The statement names the arguments $1, $2
// and so on. The callback, if not nil, gets each result row, with the index i of the list of arguments.
type Tx func(statement string, lists [][]any, row func(i int, r Row) error) error

// Row is a row of a result.
type Row interface{ Scan(places ...any) error }

// Exec runs a statement once and ignores the result.
func (tx Tx) Exec(statement string, args ...any) error {
	return tx(statement, [][]any{args}, nil)
}

// Get scans the row of a query into the given pointers, and reports whether the query returned a row.
func (tx Tx) Get(places []any, query string, args ...any) (found bool, err error) {
	err = tx(query, [][]any{args}, func(_ int, r Row) error {
		found = true
		return r.Scan(places...)
	})
	return found, err
}

// list returns the rows of a query.
func list[T any](tx Tx, scan func(Row) (T, error), query string, args ...any) (items []T, err error) {
	err = tx(query, [][]any{args}, func(_ int, r Row) error {
		item, err := scan(r)
		items = append(items, item)
		return err
	})
	return items, err
}

// readList runs a query in a transaction of its own.
func readList[T any](
	ctx context.Context, s *Store, doing string, scan func(Row) (T, error), query string, args ...any,
) (items []T, err error) {
	err = s.read(ctx, doing, func(tx Tx) (err error) {
		items, err = list(tx, scan, query, args...)
		return err
	})
	return items, err
}

// scanValue scans a row of one column.
func scanValue[T any](r Row) (value T, err error) {
	err = r.Scan(&value)
	return value, err
}

// Dialect has the parts of SQL that differ between databases.
type Dialect struct {
	Schema    Schema
	Now       string // Now is an expression for the current time in Unix nanoseconds.
	Greater   string // Greater is the function that returns the greater of two numbers.
	ForShare  string // ForShare is the clause that locks the rows of a query against changes.
	ForUpdate string // ForUpdate is the clause that locks the rows of a query exclusively.
	// LockHints returns a statement that waits for other transactions which change backlogs. A database whose
	// transactions never overlap leaves LockHints nil.
	LockHints func() string
	// Rejected reports whether the database would reject every retry of the statement with the same error.
	Rejected func(error) bool
}

// seconds is an expression for the current time in Unix seconds.
func (d *Dialect) seconds() string { return "(" + d.Now + ") / 1000000000" }

// Store implements coord.BacklogStore, and the methods of coord.Metadata that need only SQL. A Store is safe for
// concurrent use.
type Store struct {
	db      DB
	dialect Dialect

	transactions  atomic.Int64
	topologyBytes atomic.Int64
}

var _ coord.BacklogStore = (*Store)(nil)

// New returns a store on a database whose tables exist.
func New(db DB, dialect Dialect) *Store { return &Store{db: db, dialect: dialect} }

// Traffic returns how many transactions have begun, and how many bytes of topologies were read and written.
func (s *Store) Traffic() (transactions, topologyBytes int64) {
	return s.transactions.Load(), s.topologyBytes.Load()
}

func (s *Store) read(ctx context.Context, doing string, f func(Tx) error) error {
	s.transactions.Add(1)
	return Failed(ctx, doing, s.db.Read(ctx, f), s.dialect.Rejected)
}

func (s *Store) update(ctx context.Context, doing string, f func(Tx) error) error {
	s.transactions.Add(1)
	return Failed(ctx, doing, s.db.Update(ctx, f), s.dialect.Rejected)
}

// Ping implements coord.Metadata by reading from a table.
func (s *Store) Ping(ctx context.Context) error {
	return s.read(ctx, "ping", func(tx Tx) error { return tx.Exec("SELECT epoch FROM topology") })
}

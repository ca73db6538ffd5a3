// Package sqlstore keeps tenants, the topology, checkpoints and hints in an SQL
// database. Packages postgres and sqlite connect to the database, define its
// Schema, and add what needs more than SQL: node ids, leases and notifications.
package sqlstore

import (
	"cmp"
	"context"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
)

// DB is a database with the tables of this package.
type DB interface {
	// Read calls f, which only reads. It may call f twice.
	Read(ctx context.Context, f func(Tx) error) error
	// Update calls f in a transaction, which it commits if f returns nil. Each
	// statement sees what was committed before it began.
	Update(ctx context.Context, f func(Tx) error) error
}

// Tx runs a statement once for each list of arguments, which it names $1, $2
// and so on, all in one round trip. It calls row, unless that is nil, for each
// row that the statement returns for the list with index i.
type Tx func(statement string, lists [][]any, row func(i int, r Row) error) error

// Row is a row of a result.
type Row interface{ Scan(places ...any) error }

// Exec runs a statement once and ignores its rows.
func (tx Tx) Exec(statement string, args ...any) error {
	return tx(statement, [][]any{args}, nil)
}

// Get scans the row of a query into places, and reports whether there was one.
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

// scanValue scans a row of one column.
func scanValue[T any](r Row) (value T, err error) {
	err = r.Scan(&value)
	return value, err
}

// Dialect is how the SQL of a database differs from that of others.
type Dialect struct {
	Schema    Schema
	Now       string // an expression for the current time in Unix nanoseconds
	Greater   string // the function that returns the greater of two numbers
	ForShare  string // the clause that locks the rows of a query against changes
	ForUpdate string // the clause that locks the rows of a query for this transaction alone
	// LockHints is a statement that waits for other transactions which change
	// hints. It is empty if transactions never overlap.
	LockHints string
	// Rejected reports whether the database would reject every retry of the statement with the
	// same error.
	Rejected func(error) bool
}

// seconds is an expression for the current time in Unix seconds.
func (d *Dialect) seconds() string { return "(" + d.Now + ") / 1000000000" }

// Bounds of hints, unless others are given.
const (
	defaultMaxHints     = 1_000_000
	defaultMaxHintBytes = 1 << 30
)

// Store implements those methods of coord.Metadata that need only SQL, and
// coord.Hints. It is safe for concurrent use.
type Store struct {
	db           DB
	dialect      Dialect
	maxHints     int64
	maxHintBytes int64

	transactions  atomic.Int64
	topologyBytes atomic.Int64
}

var _ coord.Hints = (*Store)(nil)

// New returns a store that keeps at most maxHints hints, for all nodes together,
// and at most maxHintBytes of them as counted by coord.Hint.Size. 0 stands for a
// million hints and 1 GiB.
func New(db DB, dialect Dialect, maxHints, maxHintBytes int64) *Store {
	return &Store{
		db: db, dialect: dialect,
		maxHints: cmp.Or(maxHints, defaultMaxHints), maxHintBytes: cmp.Or(maxHintBytes, defaultMaxHintBytes),
	}
}

// Traffic returns how many transactions have begun, and how many bytes of topologies
// were read and written.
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

// Ping implements coord.Metadata. It reads from a table.
func (s *Store) Ping(ctx context.Context) error {
	return s.read(ctx, "ping", func(tx Tx) error { return tx.Exec("SELECT epoch FROM topology") })
}

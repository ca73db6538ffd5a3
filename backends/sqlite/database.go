package sqlite

import (
	"context"
	"database/sql"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"modernc.org/sqlite"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
)

// readers bounds the connections that read at the same time. Writes share a single connection and so wait in
// order, because SQLite allows only one writer.
const readers = 4

// nowParameter stands for the current time in a statement, in Unix nanoseconds. SQLite's own functions read the same
// clock of the machine, but would not follow the virtual time of a test.
const nowParameter = ":now"

// database implements sqlstore.DB.
type database struct{ read, write *sql.DB }

// connect makes a pool of at most size connections, which connects on first use.
func connect(path string, busy time.Duration, size int, option, value string) (*sql.DB, error) {
	query := url.Values{
		"_busy_timeout": {strconv.FormatInt(max(busy.Milliseconds(), 1), 10)},
		"_foreign_keys": {"on"},
		"_synchronous":  {"FULL"},
		option:          {value},
	}
	dsn := url.URL{Scheme: "file", Path: filepath.ToSlash(path), RawQuery: query.Encode()}
	connector, err := sqlite.NewConnector(dsn.String())
	if err != nil {
		return nil, err
	}
	db := sql.OpenDB(cachingConnector{connector})
	db.SetMaxOpenConns(size)
	db.SetMaxIdleConns(size)
	return db, nil
}

// Read implements sqlstore.DB. All queries of f see the same state.
func (d *database) Read(ctx context.Context, f func(sqlstore.Tx) error) error {
	return transact(ctx, d.read, f)
}

// Update implements sqlstore.DB. The transaction holds the file's write lock from the start.
func (d *database) Update(ctx context.Context, f func(sqlstore.Tx) error) error {
	return transact(ctx, d.write, f)
}

func transact(ctx context.Context, db *sql.DB, f func(sqlstore.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	err = f(func(statement string, lists [][]any, row func(int, sqlstore.Row) error) error {
		return run(ctx, tx, statement, lists, row)
	})
	if err != nil {
		_ = tx.Rollback() // A failed rollback closes the connection.
		return err
	}
	return tx.Commit()
}

// run implements sqlstore.Tx on a transaction of database/sql.
func run(ctx context.Context, tx *sql.Tx, statement string, lists [][]any, row func(int, sqlstore.Row) error) error {
	prepared, err := tx.PrepareContext(ctx, statement)
	if err != nil {
		return err
	}
	defer prepared.Close()
	for i, args := range lists {
		if strings.Contains(statement, nowParameter) {
			args = append(slices.Clip(args), sql.Named(nowParameter[1:], time.Now().UnixNano()))
		}
		if row == nil {
			_, err = prepared.ExecContext(ctx, args...)
		} else {
			err = query(ctx, prepared, args, func(r sqlstore.Row) error { return row(i, r) })
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func query(ctx context.Context, prepared *sql.Stmt, args []any, row func(sqlstore.Row) error) error {
	rows, err := prepared.QueryContext(ctx, args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := row(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}

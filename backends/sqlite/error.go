package sqlite

import (
	"context"
	"errors"

	"modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
)

func failed(ctx context.Context, doing string, err error) error {
	return sqlstore.Failed(ctx, doing, err, isRejected)
}

// isRejected reports whether SQLite would reject every retry of the statement with the same error.
func isRejected(err error) bool {
	switch resultCode(err) {
	case sqlite3.SQLITE_ERROR, sqlite3.SQLITE_CONSTRAINT, sqlite3.SQLITE_MISMATCH, sqlite3.SQLITE_TOOBIG,
		sqlite3.SQLITE_RANGE, sqlite3.SQLITE_MISUSE, sqlite3.SQLITE_NOTADB:
		return true
	}
	return false
}

// resultCode returns SQLite's primary result code, or 0 if err is not SQLite's.
func resultCode(err error) int {
	var e *sqlite.Error
	if !errors.As(err, &e) {
		return 0
	}
	return e.Code() & 0xff
}

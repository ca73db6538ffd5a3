package sqlite

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"modernc.org/sqlite"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
	"github.com/pairdb/coordinator/coord"
)

// Memory keeps metadata in an SQLite database without a file. Memory serves one coordinator, which
// therefore gets every node id and every lease. Memory is safe for concurrent use.
type Memory struct {
	*sqlstore.Store
	db           *sql.DB
	incarnations atomic.Uint64
}

// OpenMemory returns an empty store, whose content is lost at Close.
func OpenMemory(ctx context.Context) (*Memory, error) {
	connector, err := sqlite.NewConnector("file::memory:?_foreign_keys=on")
	if err != nil {
		return nil, fmt.Errorf("open metadata in memory: %w", err)
	}
	db := sql.OpenDB(cachingConnector{connector})
	db.SetMaxOpenConns(1) // Every further connection would get a separate database.
	schema := newSchema()
	if err := (connection{db}).Update(ctx, schema.Open); err != nil {
		return nil, fmt.Errorf("open metadata in memory: %w", errors.Join(err, db.Close()))
	}
	return &Memory{Store: sqlstore.New(connection{db}, dialect(schema)), db: db}, nil
}

// connection implements sqlstore.DB without interrupting transactions. An interruption would close the
// connection, and so discard the database.
type connection struct{ db *sql.DB }

func (c connection) Read(ctx context.Context, f func(sqlstore.Tx) error) error {
	return c.Update(ctx, f)
}

func (c connection) Update(ctx context.Context, f func(sqlstore.Tx) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return transact(context.WithoutCancel(ctx), c.db, f)
}

// AcquireIdentity implements coord.Metadata.
func (m *Memory) AcquireIdentity(_ context.Context, nodeID string) (coord.Identity, error) {
	if nodeID == coord.AutoNodeID {
		nodeID = numberedID(1)
	}
	return coord.Identity{
		Writer: coord.Writer{ID: nodeID, Incarnation: m.incarnations.Add(1)}, Release: func() error { return nil },
	}, nil
}

// AcquireLease implements coord.Metadata.
func (*Memory) AcquireLease(context.Context, string, string, time.Duration) (bool, error) {
	return true, nil
}

// ReleaseLease implements coord.Metadata.
func (*Memory) ReleaseLease(context.Context, string, string) error { return nil }

// Close discards the database.
func (m *Memory) Close() error { return m.db.Close() }

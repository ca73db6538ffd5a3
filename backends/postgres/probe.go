package postgres

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// TryConnection opens and closes a connection beside the pool, whose connections outlive their credentials.
func (s *Store) TryConnection(ctx context.Context) error { return s.db.tryConnection(ctx) }

// TryConnection is like Store.TryConnection.
func (c *Idempotency) TryConnection(ctx context.Context) error { return c.db.tryConnection(ctx) }

func (d *database) tryConnection(ctx context.Context) error {
	config := d.pool.Config()
	if err := config.BeforeConnect(ctx, config.ConnConfig); err != nil {
		return err
	}
	conn, err := pgx.ConnectConfig(ctx, config.ConnConfig)
	if err != nil {
		return err
	}
	return conn.Close(ctx)
}

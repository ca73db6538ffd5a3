package postgres

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// TryConnection opens and closes a connection beside the pool, whose connections outlive their credentials.
func (s *Store) TryConnection(ctx context.Context) error {
	config := s.db.pool.Config()
	if err := config.BeforeConnect(ctx, config.ConnConfig); err != nil {
		return err
	}
	conn, err := pgx.ConnectConfig(ctx, config.ConnConfig)
	if err != nil {
		return err
	}
	return conn.Close(ctx)
}

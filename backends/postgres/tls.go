package postgres

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// renewTLS reloads the certificate files named in the URL before each new connection, because the files may have
// been replaced. If the files are invalid, the previous certificates stay in use.
func renewTLS(_ context.Context, config *pgx.ConnConfig) error {
	if config.TLSConfig == nil && len(config.Fallbacks) == 0 {
		return nil
	}
	if now, err := pgx.ParseConfig(config.ConnString()); err == nil {
		config.TLSConfig, config.Fallbacks = now.TLSConfig, now.Fallbacks
	}
	return nil
}

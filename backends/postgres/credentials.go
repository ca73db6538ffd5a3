package postgres

import (
	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/backends/secret"
)

// renewCredentials reads the password file and the URL's certificate files before each new connection, because the
// files may have been replaced. If the certificate files are invalid, the previous certificates stay in use.
func (s settings) renewCredentials(config *pgx.ConnConfig) error {
	if s.passwordFile != "" {
		password, err := secret.ReadFile(s.passwordFile)
		if err != nil {
			return err
		}
		config.Password = password.Reveal()
	}
	if config.TLSConfig == nil && len(config.Fallbacks) == 0 {
		return nil
	}
	if now, err := pgx.ParseConfig(config.ConnString()); err == nil {
		config.TLSConfig = now.TLSConfig
		config.Fallbacks = now.Fallbacks
	}
	return nil
}

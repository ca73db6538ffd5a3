package config

import (
	"errors"

	"github.com/pairdb/coordinator/backends/postgres"
	"github.com/pairdb/coordinator/ops/internal/certs"
)

// withTLS appends t to a Postgres URL. The server's certificate is always
// verified, with t's authorities or the system's.
func withTLS(address string, t *certs.Files) (string, error) {
	if t == nil {
		return address, nil
	}
	given := postgres.Parameters(address)
	for _, p := range []struct{ name, value string }{
		{"sslcert", t.Cert}, {"sslkey", t.Key}, {"sslmode", "verify-full"}, {"sslrootcert", t.CA},
	} {
		if _, has := given[p.name]; has {
			return "", errors.New("it has " + p.name + " already; remove it, or the tls block")
		}
		address = postgres.WithParameter(address, p.name, p.value)
	}
	return address, nil
}

// TLS returns the files that the URL names, from a tls block or as parameters.
func (p *Postgres) TLS() certs.Files {
	given := postgres.Parameters(p.URL.Reveal())
	return certs.Files{CA: given["sslrootcert"], Cert: given["sslcert"], Key: given["sslkey"]}
}

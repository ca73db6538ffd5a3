package config

import (
	"errors"
	"net/url"

	"github.com/pairdb/coordinator/backends/secret"
	"github.com/pairdb/coordinator/ops/internal/certs"
)

// withTLS adds t to a Postgres URL. The server's certificate is always
// verified, with t's authorities or the system's.
func withTLS(address secret.Value, t *certs.Files) (secret.Value, error) {
	if t == nil || address.Empty() {
		return address, nil
	}
	u, err := url.Parse(address.Reveal())
	if err != nil { // The parser's error would quote the URL with the password.
		return secret.Value{}, errors.New(
			"it cannot be parsed; use the parameters sslmode, sslrootcert, sslcert and sslkey instead")
	}
	q := u.Query()
	for _, name := range []string{"sslmode", "sslrootcert", "sslcert", "sslkey"} {
		if q.Has(name) {
			return secret.Value{}, errors.New("it has " + name + " already; remove it, or the tls block")
		}
	}
	q.Set("sslmode", "verify-full")
	set := func(name, value string) {
		if value != "" {
			q.Set(name, value)
		}
	}
	set("sslrootcert", t.CA)
	set("sslcert", t.Cert)
	set("sslkey", t.Key)
	u.RawQuery = q.Encode()
	return secret.New(u.String()), nil
}

// TLS returns the files that the URL names, from a tls block or as parameters.
func (p *Postgres) TLS() certs.Files {
	u, err := url.Parse(p.URL.Reveal())
	if err != nil {
		return certs.Files{}
	}
	q := u.Query()
	return certs.Files{CA: q.Get("sslrootcert"), Cert: q.Get("sslcert"), Key: q.Get("sslkey")}
}

package config

import (
	"errors"
	"net/url"

	"github.com/pairdb/coordinator/backends/secret"
	"github.com/pairdb/coordinator/ops/internal/certs"
)

// postgresTLS returns the files of the nested tls block, or nil, and adds the files to a non-empty URL in address.
func (b *block) postgresTLS(address *secret.Value) *certs.Files {
	var t *certs.Files
	blocks := b.clientTLS(&t)
	if t == nil {
		return nil
	}
	with, err := withTLS(*address, t)
	if err != nil {
		b.report(blocks[0].at, "Cannot add TLS to the url", err.Error()+".")
		return t
	}
	*address = with
	return t
}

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

// PostgresTLS returns the files that the URLs of Postgres name, from a tls block or as parameters.
func (c *Config) PostgresTLS() (all []certs.Files) {
	var addresses []secret.Value
	if p := c.Metadata.Postgres; p != nil {
		addresses = append(addresses, p.URL)
	}
	for _, store := range c.Idempotency.Blocks() {
		if p := store.Postgres; p != nil {
			addresses = append(addresses, p.URL)
		}
	}
	for _, address := range addresses {
		if u, err := url.Parse(address.Reveal()); err == nil {
			q := u.Query()
			all = append(all, certs.Files{CA: q.Get("sslrootcert"), Cert: q.Get("sslcert"), Key: q.Get("sslkey")})
		}
	}
	return all
}

package postgres

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pairdb/coordinator/backends/secret"
)

// renewCredentials reads the password file and the URL's certificate files before each new connection, because the
// files may have been replaced. If the certificate files are invalid, the last valid ones stay in use.
// It resets the settings, so call it before apply.
func (s settings) renewCredentials(config *pgx.ConnConfig) error {
	if now, err := parseAddress(config.ConnString()); err == nil {
		s.lastValid.Store(&now.ConnConfig.Config)
	}
	if last := s.lastValid.Load(); last != nil {
		config.Config = *last.Copy()
	}

	password := s.password
	if s.passwordFile != "" {
		var err error
		if password, err = secret.ReadFile(s.passwordFile); err != nil {
			return err
		}
	}
	if !password.Empty() {
		config.Password = password.Reveal()
	}
	return nil
}

// keepCertificate puts the client certificate of a URL into its configuration. The driver alone would read the files
// at each handshake, and fail while they are invalid.
func keepCertificate(config *pgx.ConnConfig) error {
	first := &pgconn.FallbackConfig{TLSConfig: config.TLSConfig}
	var certificates []tls.Certificate
	for _, server := range append([]*pgconn.FallbackConfig{first}, config.Fallbacks...) {
		if server.TLSConfig == nil || config.SSLCertMode == "disable" {
			continue
		}
		if certificates == nil {
			var err error
			if certificates, err = readCertificate(Parameters(config.ConnString())); err != nil {
				return err
			}
		}
		server.TLSConfig.Certificates = certificates
	}
	return nil
}

// readCertificate returns the client certificate that a URL's parameters name, unless only the driver can read it.
func readCertificate(parameters map[string]string) ([]tls.Certificate, error) {
	cert := parameters["sslcert"]
	key := parameters["sslkey"]
	if cert == "" || key == "" || parameters["sslpassword"] != "" {
		return nil, nil
	}
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		return nil, fmt.Errorf("read the client certificate %s with the key %s: %w", cert, key, err)
	}
	return []tls.Certificate{pair}, nil
}

// checkFiles names a file of a URL that cannot be used. The driver's own error would quote the URL.
func checkFiles(parameters map[string]string) error {
	for _, name := range []string{"sslrootcert", "sslcert", "sslkey"} {
		path := parameters[name]
		if path == "" || (name == "sslrootcert" && path == "system") {
			continue
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return fmt.Errorf("read a file for TLS: %w", err)
		}
		if name == "sslrootcert" && !x509.NewCertPool().AppendCertsFromPEM(text) {
			return fmt.Errorf("read the certificate authority: %s has no certificate in PEM", path)
		}
	}
	_, err := readCertificate(parameters)
	return err
}

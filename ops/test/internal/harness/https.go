package harness

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"os"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

// TLS returns the settings of a client that trusts the endpoint's authority.
func (e Endpoint) TLS() *tls.Config {
	authority, err := os.ReadFile(e.CA)
	must.Succeed(e.T, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	return &tls.Config{RootCAs: roots}
}

// HTTPS sends a request with the endpoint's authority and token. The caller closes the response's body.
func (e Endpoint) HTTPS(request *http.Request) (*http.Response, error) {
	request.Header.Set("Authorization", "Bearer "+e.Token)
	transport := &http.Transport{TLSClientConfig: e.TLS(), DisableKeepAlives: true}
	return transport.RoundTrip(request)
}

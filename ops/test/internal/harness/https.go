package harness

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"os"
)

// HTTPS sends a request with the endpoint's authority and token. The caller closes the response's body.
func (e Endpoint) HTTPS(request *http.Request) (*http.Response, error) {
	authority, err := os.ReadFile(e.CA)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	request.Header.Set("Authorization", "Bearer "+e.Token)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	return transport.RoundTrip(request)
}

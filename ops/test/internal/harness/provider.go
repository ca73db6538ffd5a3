package harness

import (
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

// Provider is an identity provider with one key. The keys of all providers have the same id.
type Provider struct {
	Issuer string
	Down   atomic.Bool // While Down is set, the provider does not serve its key set.

	t   *testing.T
	key ed25519.PrivateKey
}

// StartProvider starts a provider that runs until the test ends.
func StartProvider(t *testing.T) *Provider {
	public, private, err := ed25519.GenerateKey(nil)
	must.Succeed(t, err)
	p := &Provider{t: t, key: private}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if p.Down.Load() {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		x := base64.RawURLEncoding.EncodeToString(public)
		fmt.Fprintf(w, `{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"1","x":%q}]}`, x)
	}))
	t.Cleanup(server.Close)
	p.Issuer = server.URL
	return p
}

// Block returns the provider's jwt block, with further settings.
func (p *Provider) Block(settings string) string {
	return block("jwt", set("issuer", p.Issuer), set("audience", "pairdb"), set("jwks_url", p.Issuer), settings)
}

// Sign returns a token for a subject, with further claims.
func (p *Provider) Sign(subject string, further map[string]any) string {
	claims := jwt.MapClaims{"iss": p.Issuer, "aud": "pairdb", "sub": subject, "exp": time.Now().Add(time.Hour).Unix()}
	maps.Copy(claims, further)
	token := jwt.NewWithClaims(jwt.SigningMethodEdDSA, claims)
	token.Header["kid"] = "1"
	text, err := token.SignedString(p.key)
	must.Succeed(p.t, err)
	return text
}

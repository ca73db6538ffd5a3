package process

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/rpc/auth"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/web"
)

// Pages for administrators require an administrator's token.
func TestAuthorizeAdmin(t *testing.T) {
	dir := t.TempDir()
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	revoked, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	der, err := x509.MarshalPKIXPublicKey(&key.PublicKey)
	if err != nil {
		t.Fatal(err)
	}
	g, err := openGuard(&config.Config{Auth: &auth.Options{
		Issuer: issuer, Audience: audience, TenantClaim: "tenant_id", RolesClaim: "roles",
		Keys: []auth.Key{{ID: "now", Algorithm: "ES256", File: writePEM(t, filepath.Join(dir, "now.pem"), "PUBLIC KEY", der)}},
	}}, reloadEvents{})
	if err != nil {
		t.Fatal(err)
	}
	gate, err := entry.New(entry.Options{Auth: g.Tokens, Starting: func() string { return "operators need no engine" }})
	if err != nil {
		t.Fatal(err)
	}
	for _, k := range makeTokens(t, key, revoked) {
		if len(k.header) > 1 {
			continue // net/http shows the first of two
		}
		r := httptest.NewRequest("GET", "/console/events", nil)
		for _, h := range k.header {
			r.Header.Set("Authorization", h)
		}
		want := http.StatusUnauthorized
		if k.admin {
			want = http.StatusOK
		} else if k.good {
			want = http.StatusForbidden
		}
		w, served := httptest.NewRecorder(), false
		web.Operators(gate, auth.AdminRole, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { served = true })).ServeHTTP(w, r)
		if w.Code != want || served != k.admin {
			t.Errorf("%s: %d %s, served: %v; want %d", k.name, w.Code, w.Body, served, want)
		}
	}
}

package process

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/certs"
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
	g, err := openGuard(&config.Config{Auth: []config.Issuer{{Options: auth.Options{
		Issuer: issuer, Audience: audience, Claims: auth.ClaimNames{Tenant: "tenant_id", Roles: "roles"},
		Keys: []auth.Key{
			{ID: "now", Algorithm: "ES256", File: writePEM(t, filepath.Join(dir, "now.pem"), "PUBLIC KEY", der)},
		},
	}}}}, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	gate, err := entry.New(entry.Options{Auth: g.Tokens, Starting: func() string { return "operators need no engine" }})
	if err != nil {
		t.Fatal(err)
	}
	tokens := makeTokens(t, key, revoked)
	admin := tokens[slices.IndexFunc(tokens, func(k tokenKind) bool { return k.admin })]
	for role, want := range map[string]int{auth.MonitorRole: 200, auth.AdminRole: 503} {
		w := httptest.NewRecorder()
		r := httptest.NewRequest("GET", "/", nil)
		r.Header.Set("Authorization", admin.header[0])
		web.Operators(gate, role, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})).ServeHTTP(w, r)
		if w.Code != want {
			t.Errorf("a route for %s, before the revocations are known: %d, want %d", role, w.Code, want)
		}
	}
	gate.Open(new(entry.Engine))
	for _, k := range tokens {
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
		w := httptest.NewRecorder()
		served := false
		web.Operators(gate, auth.AdminRole,
			http.HandlerFunc(func(http.ResponseWriter, *http.Request) { served = true })).ServeHTTP(w, r)
		if w.Code != want || served != k.admin {
			t.Errorf("%s: %d %s, served: %v; want %d", k.name, w.Code, w.Body, served, want)
		}
	}
}

func TestDataViewIsNoWayAroundClientCertificates(t *testing.T) {
	plain := new(certs.Files)
	mutual := &certs.Files{CA: "ca.pem"}
	for _, c := range []struct {
		listen      string
		server, ops *certs.Files
		want        int
	}{
		{":9090", mutual, nil, 403},
		{":9090", mutual, plain, 403},
		{":9090", mutual, mutual, 200},
		{":9090", plain, nil, 200},
		{"127.0.0.1:9090", mutual, nil, 200},
	} {
		var cfg config.Config
		cfg.Server.TLS = c.server
		cfg.Metrics.TLS = c.ops
		cfg.Metrics.Listen = c.listen
		api := consoleAPI(&cfg, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		w := httptest.NewRecorder()
		api.ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
		if w.Code != c.want {
			t.Errorf("%+v: status %d", c, w.Code)
		}
	}
}

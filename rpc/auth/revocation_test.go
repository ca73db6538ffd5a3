package auth

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/go-jose/go-jose/v4"
	"github.com/golang-jwt/jwt/v5"
)

type cuts map[[2]string]int64

func (cuts) Await()                                {}
func (c cuts) Before(subject, tenant string) int64 { return c[[2]string{subject, tenant}] }
func (c cuts) Changes() uint64                     { return uint64(len(c)) }

func TestWhatARevocationEnds(t *testing.T) {
	grants := func(list ...string) jwt.MapClaims { return claims("tenant_id", nil, "grants", list) }
	for name, c := range map[string]struct {
		claims    jwt.MapClaims
		want      error
		losesAcme bool
	}{
		"before the cut":   {claims("iat", 99.9), ErrRevoked, true},
		"at the cut":       {claims("iat", 100, "sub", "thief"), nil, false},
		"without iat":      {claims(), ErrRevoked, true},
		"malformed iat":    {claims("iat", "200"), ErrRevoked, true},
		"further tenant":   {claims("tenant_id", []string{"acme", "b"}), nil, true},
		"all tenants":      {claims("tenant_id", []string{"acme", "*"}), nil, false},
		"all, by subject":  {claims("tenant_id", "*", "sub", "thief"), ErrRevoked, false},
		"namesake":         {claims("tenant_id", "thief", "sub", "acme"), nil, false},
		"only a role":      {claims("tenant_id", nil), nil, false},
		"grants":           {grants("acme:read:a", "acme:write:b"), ErrRevoked, true},
		"more than in all": {grants("*:read:", "acme:write:"), nil, true},
	} {
		v := verifier(t, nil)
		list := cuts{}
		v.Obey(list)
		token := sign(t, "HS256", kid("HS256"), c.claims, secret)
		p, err := v.Verify(token)
		if err != nil {
			t.Fatal(name, err)
		}
		list[[2]string{"thief", ""}] = 100
		list[[2]string{"", "acme"}] = 100
		list[[2]string{"", "*"}] = 100
		open := v.StillValid(p, token)
		if err := v.Reload(); err != nil {
			t.Fatal(err)
		}
		_, first := v.Verify(token)
		if !errors.Is(open, c.want) || !errors.Is(first, c.want) || v.Revoked(p, "acme") != c.losesAcme {
			t.Errorf("%s: open: %v; first use: %v; loses acme: %t", name, open, first, v.Revoked(p, "acme"))
		}
	}
}

func TestProviderBesideOwnKeys(t *testing.T) {
	rights, err := NewRights(nil, []string{"shop:read:"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	o := verifier(t, nil).issuers[0].Options
	o.Claims = ClaimNames{}.withDefaults()
	skipped := ""
	o.Refresh = func() {}
	o.Subjects = map[string]Rights{"someone": rights}
	o.Skipped = func(why error) { skipped += why.Error() }
	key := signers["EdDSA"]
	o.JWKSFile = writeSet(t, jose.JSONWebKey{Key: public(key), KeyID: "x", Use: "enc"})
	v, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	theirs := jose.JSONWebKey{Key: public(key), KeyID: "theirs"}
	shared := jose.JSONWebKey{Key: secret, Algorithm: "HS256"}
	set, err := os.ReadFile(writeSet(t, theirs, shared, jose.JSONWebKey{Key: public(key), KeyID: "ES256"}))
	if err := errors.Join(err, v.UsePublished(issuer, set)); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(skipped, "key 1: it is not for") || !strings.Contains(skipped, "key 2: it is a secret") {
		t.Errorf("skipped: %s", skipped)
	}
	for name, c := range map[string]struct {
		key    string
		claims jwt.MapClaims
		want   error
		shop   bool
	}{
		"subject block":         {"theirs", claims("tenant_id", nil, "roles", nil), nil, true},
		"another subject":       {"theirs", claims("tenant_id", nil, "roles", nil, "sub", "x"), nil, false},
		"tenant claim":          {"theirs", claims("roles", nil), nil, false},
		"empty grants":          {"theirs", claims("tenant_id", nil, "roles", nil, "grants", []string{}), nil, false},
		"theirs, unaddressed":   {"theirs", claims("iss", nil, "aud", nil), ErrClaims, false},
		"ours, unaddressed":     {"EdDSA", claims("iss", nil, "aud", nil), nil, false},
		"ours, for another":     {"EdDSA", claims("aud", "x"), ErrAudience, false},
		"theirs, with our name": {"ES256", claims(), ErrSignature, false},
	} {
		p, err := v.Verify(sign(t, "EdDSA", kid(c.key), c.claims, key))
		if !errors.Is(err, c.want) || (err == nil && p.May("shop") != c.shop) {
			t.Errorf("%s: got %v, want %v, and access %t", name, err, c.want, c.shop)
		}
	}
}

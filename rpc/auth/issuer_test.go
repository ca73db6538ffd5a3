package auth

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/go-jose/go-jose/v4"
	"github.com/golang-jwt/jwt/v5"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

// provider returns the options of an identity provider whose subject "someone" may use the tenant "block".
func provider(t *testing.T, name string) Options {
	rights, err := NewRights([]string{"block"}, nil, nil)
	must.Succeed(t, err)
	return Options{Issuer: name, Audience: audience, Refresh: func() {}, Subjects: map[string]Rights{"someone": rights}}
}

func trusting(t *testing.T, issuers ...Options) *Verifier {
	v, err := New(issuers...)
	must.Succeed(t, err)
	return v
}

// The keys of webKey, keyFile and signedWith all have the same id.
func webKey(algorithm string) jose.JSONWebKey {
	return jose.JSONWebKey{Key: public(signers[algorithm]), KeyID: "k"}
}

func keyFile(t *testing.T, algorithm string) []Key {
	file := filepath.Join(t.TempDir(), "key")
	writeKey(t, file, signers[algorithm])
	return []Key{{ID: "k", Algorithm: algorithm, File: file}}
}

func signedWith(t *testing.T, algorithm string, changes ...any) string {
	return sign(t, algorithm, kid("k"), claims(changes...), signers[algorithm])
}

func publish(t *testing.T, v *Verifier, name string, keys ...jose.JSONWebKey) {
	set, err := os.ReadFile(writeSet(t, keys...))
	must.Succeed(t, err)
	must.Succeed(t, v.UsePublished(name, set))
}

func expect(t *testing.T, v *Verifier, token string, want error) *Principal {
	t.Helper()
	p, err := v.Verify(token)
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
	return p
}

func TestOnlyNamedClaimsOfAProviderCount(t *testing.T) {
	for name, c := range map[string]struct {
		names   ClaimNames
		changes []any
		want    string
	}{
		"no claim":        {ClaimNames{}, nil, "[block] []"},
		"foreign types":   {ClaimNames{}, []any{"roles", 1, "tenant_id", 2, "grants", 3}, "[block] []"},
		"the empty name":  {ClaimNames{}, []any{"", "admin"}, "[block] []"},
		"another subject": {ClaimNames{}, []any{"sub", "stranger"}, "[] []"},
		"tenants":         {ClaimNames{Tenant: "tenant_id"}, nil, "[acme] []"},
		"no tenants":      {ClaimNames{Tenant: "tenant_id"}, []any{"tenant_id", []string{}}, "[] []"},
		"grants":          {ClaimNames{Grants: "grants"}, nil, "[granted] []"},
		"roles":           {ClaimNames{Roles: "roles"}, nil, "[] [admin]"},
		"renamed roles":   {ClaimNames{Roles: "groups"}, []any{"groups", "monitor"}, "[] [monitor]"},
		"foreign roles":   {ClaimNames{Roles: "roles"}, []any{"roles", "developers"}, "[block] []"},
		"no roles":        {ClaimNames{Roles: "roles"}, []any{"roles", []string{}}, "[block] []"},
	} {
		t.Run(name, func(t *testing.T) {
			o := provider(t, issuer)
			o.Claims = c.names
			v := trusting(t, o)
			publish(t, v, issuer, webKey("EdDSA"))
			changes := append([]any{"roles", "admin", "grants", []string{"granted:read:"}}, c.changes...)
			p := expect(t, v, signedWith(t, "EdDSA", changes...), nil)
			if got := fmt.Sprint(p.tenants, p.roles); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestLocalKeysBesideAProviderKeepTheirDefaults(t *testing.T) {
	o := provider(t, issuer)
	o.Claims.Roles = "groups"
	o.Keys = keyFile(t, "EdDSA")
	v := trusting(t, o)

	own := expect(t, v, signedWith(t, "EdDSA", "iss", nil, "aud", nil, "roles", "admin"), nil)
	if !own.Has(AdminRole) || own.Issuer != "" {
		t.Errorf("a token without an issuer has the roles %v, and the issuer %q", own.roles, own.Issuer)
	}
	issued := expect(t, v, signedWith(t, "EdDSA", "roles", "admin"), nil)
	if issued.Has(AdminRole) || issued.May("acme") {
		t.Errorf("a token of the issuer has %+v", issued.Rights)
	}
}

func TestEveryKeyOfAnIssuerGivesOnlyNamedClaims(t *testing.T) {
	for _, o := range []Options{{JWKSFile: writeSet(t, webKey("ES256"))}, {Keys: keyFile(t, "ES256")}} {
		o.Issuer = issuer
		o.Claims.Roles = "ours"
		token := signedWith(t, "ES256", "roles", "admin", "ours", StorageRole)
		if p := expect(t, trusting(t, o), token, nil); p.Has(AdminRole) || p.May("acme") || !p.Has(StorageRole) {
			t.Errorf("the token has %+v", p.Rights)
		}
	}
}

func TestKeySetFileWithoutAnIssuerGivesTheUsualClaims(t *testing.T) {
	v := trusting(t, Options{JWKSFile: writeSet(t, webKey("ES256"))})
	if p := expect(t, v, signedWith(t, "ES256", "roles", "admin"), nil); !p.Has(AdminRole) || !p.May("acme") {
		t.Errorf("the token has %+v", p.Rights)
	}
}

func TestAKeyIsValidOnlyForItsIssuer(t *testing.T) {
	b := provider(t, "b")
	b.Subjects = nil
	v := trusting(t, Options{Keys: keyFile(t, "HS256")}, provider(t, "a"), b)
	publish(t, v, "a", webKey("EdDSA"))
	publish(t, v, "b", webKey("ES256"))

	for algorithm, valid := range map[string][]any{"EdDSA": {"a"}, "ES256": {"b"}, "HS256": {"c", "", nil}} {
		for _, name := range []any{"a", "b", "c", "", nil} {
			p, err := v.Verify(signedWith(t, algorithm, "iss", name))
			if (err == nil) != slices.Contains(valid, name) {
				t.Errorf("the key for %s with the issuer %v: %v", algorithm, name, err)
			}
			if err == nil && p.May("block") != (name == "a") {
				t.Errorf("the subject of the issuer %v has %+v", name, p.Rights)
			}
		}
	}
}

func TestASubjectIsRevokedAtAllIssuers(t *testing.T) {
	v := trusting(t, provider(t, "a"), provider(t, "b"))
	v.Obey(cuts{{"someone", ""}: 100})
	for _, name := range []string{"a", "b"} {
		publish(t, v, name, webKey("EdDSA"))
		expect(t, v, signedWith(t, "EdDSA", "iss", name), ErrRevoked)
	}
}

func TestAMissingKeySetConcernsOnlyItsProvider(t *testing.T) {
	refreshes := 0
	late := provider(t, "late")
	late.Refresh = func() { refreshes++ }
	v := trusting(t, provider(t, "a"), late)
	publish(t, v, "a", webKey("EdDSA"))

	expect(t, v, signedWith(t, "EdDSA", "iss", "a"), nil)
	for _, name := range []any{"a", "unknown", nil} {
		expect(t, v, signedWith(t, "ES256", "iss", name), ErrSignature)
	}
	expect(t, v, sign(t, "ES256", kid("unknown"), claims("iss", nil), signers["ES256"]), ErrNoKeySet)
	expect(t, v, signedWith(t, "ES256", "iss", "late"), ErrNoKeySet)
	if refreshes != 1 {
		t.Errorf("%d refreshes, want 1", refreshes)
	}

	publish(t, v, "late", webKey("ES256"))
	expect(t, v, signedWith(t, "ES256", "iss", "late"), nil)
	expect(t, v, signedWith(t, "EdDSA", "iss", "late"), ErrSignature)
}

func TestRightsEndWhenOnlyTheProviderStillHasTheKey(t *testing.T) {
	o := provider(t, issuer)
	o.Keys = keyFile(t, "EdDSA")
	o.JWKSFile = writeSet(t, webKey("EdDSA"))
	v := trusting(t, o)
	token := signedWith(t, "EdDSA", "iss", nil, "aud", nil, "roles", "admin")
	admin := expect(t, v, token, nil)
	publish(t, v, issuer, webKey("EdDSA"))
	must.Succeed(t, v.StillValid(admin, token))

	writeKey(t, o.Keys[0].File, ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	must.Succeed(t, v.Reload())
	if v.StillValid(admin, token) == nil {
		t.Error("the token still has its role")
	}
	expect(t, v, token, ErrClaims)
}

func TestABrokenFileDoesNotKeepTheKeyOfAnotherIssuer(t *testing.T) {
	a := Options{Issuer: "a", Keys: keyFile(t, "EdDSA")}
	b := Options{Issuer: "b", Keys: keyFile(t, "HS256")}
	v := trusting(t, a, b)
	must.Succeed(t, os.Remove(a.Keys[0].File))
	writeKey(t, b.Keys[0].File, []byte("a secret that replaces the first"))
	if v.Reload() == nil {
		t.Error("the missing file is not reported")
	}
	expect(t, v, signedWith(t, "EdDSA", "iss", "a"), nil)
	expect(t, v, signedWith(t, "HS256", "iss", "b"), ErrSignature)
}

func TestWhichAlgorithmsAPublishedKeyPermits(t *testing.T) {
	for _, c := range []struct {
		signer, alg, use, signedAs string
		want                       error
	}{
		{"RS256", "", "", "RS512", nil},
		{"RS256", "", "sig", "PS256", nil},
		{"RS256", "RS256", "", "PS256", ErrSignature},
		{"RS256", "RSA-OAEP", "", "RS256", ErrSignature},
		{"EdDSA", "", "", "Ed25519", nil},
		{"EdDSA", "Ed25519", "", "Ed25519", nil},
		{"EdDSA", "EdDSA", "", "Ed25519", nil},
		{"ES256", "", "jwt-svid", "ES256", nil},
		{"ES256", "", "x509-svid", "ES256", ErrSignature},
		{"HS256", "HS256", "", "HS256", ErrSignature},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			key := webKey(c.signer)
			key.Algorithm = c.alg
			key.Use = c.use
			v := trusting(t, provider(t, issuer))
			publish(t, v, issuer, key, jose.JSONWebKey{Key: public(signers["EdDSA"]), KeyID: "spare"})
			header := map[string]any{"kid": "k", "alg": c.signedAs}
			expect(t, v, sign(t, c.signedAs, header, claims(), signers[c.signer]), c.want)
		})
	}
}

func TestAPublicKeyWithoutAnAlgorithmIsNoSecret(t *testing.T) {
	v := trusting(t, provider(t, issuer))
	key := webKey("EdDSA")
	publish(t, v, issuer, key)
	expect(t, v, sign(t, "HS256", kid("k"), claims(), fmt.Appendf(nil, "%s", key.Key)), ErrSignature)
	expect(t, v, sign(t, "none", kid("k"), claims(), jwt.UnsafeAllowNoneSignatureType), ErrSignature)
}

func TestEveryKeyOfALargeSetWorksEvenWithEqualIDs(t *testing.T) {
	var keys []jose.JSONWebKey
	for i := range 1000 {
		keys = append(keys, jose.JSONWebKey{Key: public(signers["RS256"]), KeyID: fmt.Sprint(i)})
	}
	v := trusting(t, provider(t, issuer))
	publish(t, v, issuer, append(keys, webKey("EdDSA"), webKey("ES256"))...)
	expect(t, v, signedWith(t, "EdDSA"), nil)
	expect(t, v, signedWith(t, "ES256"), nil)
}

package auth

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"maps"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/golang-jwt/jwt/v5"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

var secret = []byte("0123456789abcdef0123456789abcdef")

const issuer, audience, leeway = "https://login.example.com", "pairdb", 30 * time.Second

// signers are private keys by algorithm. They are created once, because RSA keys take a
// while.
var signers = func() map[string]any {
	rsaKey, err1 := rsa.GenerateKey(rand.Reader, 2048)
	ecKey, err2 := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	_, edKey, err3 := ed25519.GenerateKey(rand.Reader)
	if err := errors.Join(err1, err2, err3); err != nil {
		panic(err)
	}
	return map[string]any{"HS256": secret, "RS256": rsaKey, "ES256": ecKey, "EdDSA": edKey}
}()

func public(key any) any {
	switch key := key.(type) {
	case *rsa.PrivateKey:
		return &key.PublicKey
	case *ecdsa.PrivateKey:
		return &key.PublicKey
	case ed25519.PrivateKey:
		return key.Public()
	}
	return key
}

func writeKey(t testing.TB, path string, key any) {
	t.Helper()
	text, ok := key.([]byte)
	if !ok {
		der, err := x509.MarshalPKIXPublicKey(public(key))
		if err != nil {
			t.Fatal(err)
		}
		text = pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})
	}
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
}

// verifier returns a verifier with one key for each algorithm, which has its name.
func verifier(t testing.TB, now func() time.Time) *Verifier {
	t.Helper()
	o := Options{Issuer: issuer, Audience: audience, Leeway: leeway, Claims: ClaimNames{}.withDefaults()}
	dir := t.TempDir()
	for algorithm, key := range signers {
		file := filepath.Join(dir, algorithm)
		writeKey(t, file, key)
		o.Keys = append(o.Keys, Key{ID: algorithm, Algorithm: algorithm, File: file})
	}
	v, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	if now != nil {
		v.now = now
	}
	return v
}

func claims(change ...any) jwt.MapClaims {
	now := time.Now().Unix()
	c := jwt.MapClaims{"iss": issuer, "aud": audience, "exp": now + 3600, "nbf": now - 60, "sub": "someone",
		"tenant_id": "acme", "roles": []string{"reader"}}
	for i := 0; i < len(change); i += 2 {
		if change[i+1] == nil {
			delete(c, change[i].(string))
		} else {
			c[change[i].(string)] = change[i+1]
		}
	}
	return c
}

func sign(t testing.TB, algorithm string, header map[string]any, c jwt.MapClaims, key any) string {
	t.Helper()
	token := jwt.NewWithClaims(jwt.GetSigningMethod(algorithm), c)
	maps.Copy(token.Header, header)
	text, err := token.SignedString(key)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func kid(id string) map[string]any { return map[string]any{"kid": id} }

func TestVerify(t *testing.T) {
	v := verifier(t, nil)
	now := time.Now().Unix()
	hs := func(c jwt.MapClaims) string { return sign(t, "HS256", kid("HS256"), c, secret) }
	good := hs(claims())
	rsaPEM, err := os.ReadFile(
		v.issuers[0].Keys[slices.IndexFunc(v.issuers[0].Keys, func(k Key) bool { return k.ID == "RS256" })].File)
	if err != nil {
		t.Fatal(err)
	}
	otherKey, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	for name, c := range map[string]struct {
		token string
		want  error
	}{
		"HS256": {good, nil},
		"RS256": {sign(t, "RS256", kid("RS256"), claims(), signers["RS256"]), nil},
		"ES256": {sign(t, "ES256", kid("ES256"), claims(), signers["ES256"]), nil},
		"EdDSA": {sign(t, "EdDSA", kid("EdDSA"), claims(), signers["EdDSA"]), nil},

		"empty":      {"", ErrMalformed},
		"two parts":  {"a.b", ErrMalformed},
		"not base64": {"!.!.!", ErrMalformed},
		"too long":   {strings.Repeat("a", MaxTokenBytes+1), ErrTooLong},
		"none": {
			sign(t, "none", kid("HS256"), claims(), jwt.UnsafeAllowNoneSignatureType), ErrSignature,
		},
		"public key as HMAC": {sign(t, "HS256", kid("RS256"), claims(), rsaPEM), ErrSignature},
		"HS512 for HS256":    {sign(t, "HS512", kid("HS256"), claims(), secret), ErrSignature},
		"PS256 for RS256":    {sign(t, "PS256", kid("RS256"), claims(), signers["RS256"]), ErrSignature},
		"unknown key":        {sign(t, "HS256", kid("gone"), claims(), secret), ErrSignature},
		"no key id, many":    {sign(t, "HS256", nil, claims(), secret), ErrSignature},
		"key id no text":     {sign(t, "HS256", map[string]any{"kid": 1}, claims(), secret), ErrMalformed},
		"another's key":      {sign(t, "ES256", kid("ES256"), claims(), otherKey), ErrSignature},
		"critical extension": {
			sign(t, "HS256", map[string]any{"kid": "HS256", "crit": []string{"b64"}}, claims(), secret), ErrMalformed,
		},
		"changed signature":   {good[:len(good)-5] + "AAAAA", ErrSignature},
		"expired":             {hs(claims("exp", now-31)), ErrExpired},
		"expired in leeway":   {hs(claims("exp", now-20)), nil},
		"expiry of old":       {hs(claims("exp", -1e300)), ErrExpired},
		"no expiry":           {hs(claims("exp", nil)), ErrClaims},
		"expiry no number":    {hs(claims("exp", "never")), ErrClaims},
		"not yet valid":       {hs(claims("nbf", now+60)), ErrNotYetValid},
		"soon, in leeway":     {hs(claims("nbf", now+10)), nil},
		"begins no number":    {hs(claims("nbf", "now")), ErrClaims},
		"other issuer":        {hs(claims("iss", "https://evil.example.com")), ErrIssuer},
		"no issuer":           {hs(claims("iss", nil)), ErrClaims},
		"other audience":      {hs(claims("aud", "billing")), ErrAudience},
		"one of audiences":    {hs(claims("aud", []string{"billing", audience})), nil},
		"no audience":         {hs(claims("aud", nil)), ErrClaims},
		"tenant is a number":  {hs(claims("tenant_id", 5)), ErrClaims},
		"tenants are numbers": {hs(claims("tenant_id", []any{"a", 5})), ErrClaims},
		"roles are an object": {hs(claims("roles", map[string]any{"admin": true})), ErrClaims},
		"subject is a number": {hs(claims("sub", 5)), ErrClaims},
		"no tenant":           {hs(claims("tenant_id", nil)), nil},
	} {
		t.Run(name, func(t *testing.T) {
			for range 2 { // the second time it may be remembered
				p, err := v.Verify(c.token)
				if !errors.Is(err, c.want) || (p == nil) != (c.want != nil) {
					t.Fatalf("got %v, %v; want %v", p, err, c.want)
				}
			}
		})
	}
}

func TestWhatAPrincipalMay(t *testing.T) {
	v := verifier(t, nil)
	for name, c := range map[string]struct {
		tenants, roles any
		may            string // of a, b and "", and x for admin
	}{
		"one":           {"a", nil, "a"},
		"list":          {[]string{"a", "b"}, []string{"reader"}, "ab"},
		"all":           {"*", "admin", "abx"},
		"all in a list": {[]string{"c", "*"}, []string{"reader", "admin"}, "abx"},
		"none":          {nil, []string{"admin"}, "x"},
		"prefix":        {"ab", "administrator", ""},
		"case":          {"A", "Admin", ""},
	} {
		p, err := v.Verify(sign(t, "HS256", kid("HS256"), claims("tenant_id", c.tenants, "roles", c.roles), secret))
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, tenant := range []string{"a", "b"} {
			if p.May(tenant) {
				got += tenant
			}
		}
		if p.Has(AdminRole) {
			got += "x"
		}
		if got != c.may || (p.May("") != strings.Contains(c.may, "b") && c.tenants == "*") || p.Subject != "someone" ||
			p.KeyID != "HS256" {
			t.Errorf("%s: may reach %q, subject %q, key %q; want %q", name, got, p.Subject, p.KeyID, c.may)
		}
	}
}

// A cached token is rejected when it has expired, and when its key was removed.
func TestRememberedTokensEnd(t *testing.T) {
	now := time.Now()
	v := verifier(t, func() time.Time { return now })
	token := sign(t, "ES256", kid("ES256"), claims("exp", now.Unix()+60), signers["ES256"])
	p, err := v.Verify(token)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := v.Verify(token); again != p || err != nil {
		t.Errorf("it was verified again: %v", err)
	}
	now = now.Add(60*time.Second + leeway)
	if _, err := v.Verify(token); !errors.Is(err, ErrExpired) {
		t.Errorf("after its end: %v", err)
	}
	if err := v.StillValid(p, token); !errors.Is(err, ErrExpired) {
		t.Errorf("still good after its end: %v", err)
	}
	now = now.Add(-50 * time.Second)
	if err := v.StillValid(p, token); err != nil {
		t.Errorf("before its end: %v", err)
	}

	i := slices.IndexFunc(v.issuers[0].Keys, func(k Key) bool { return k.ID == "ES256" })
	if err := os.WriteFile(v.issuers[0].Keys[i].File, []byte("half a file"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := v.Reload(); err == nil || !strings.Contains(err.Error(), v.issuers[0].Keys[i].File) {
		t.Errorf("a file at fault: %v", err)
	}
	if err := v.StillValid(p, token); err != nil {
		t.Errorf("while a file is at fault: %v", err)
	}
	next, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	writeKey(t, v.issuers[0].Keys[i].File, next)
	if err := v.Reload(); err != nil {
		t.Fatal(err)
	}
	if err := v.StillValid(p, token); !errors.Is(err, ErrSignature) {
		t.Errorf("after its key was replaced: %v", err)
	}
	if _, err := v.Verify(sign(t, "ES256", kid("ES256"), claims("exp", now.Unix()+60), next)); err != nil {
		t.Errorf("a token of the new key: %v", err)
	}
}

func writeSet(t testing.TB, keys ...jose.JSONWebKey) string {
	t.Helper()
	text, err := json.Marshal(jose.JSONWebKeySet{Keys: keys})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "jwks.json")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestFlawedCertificateDoesNotSpoilItsKey(t *testing.T) {
	key := must.Value(json.Marshal(jose.JSONWebKey{Key: public(signers["RS256"]), KeyID: "r"}))(t)
	for _, flaw := range []string{`"x5c":["AAAA"]`, `"x5c":"AAAA"`, `"x5t":"a+b="`, `"x5t#S256":"AAAA"`, `"x5u":":"`} {
		file := filepath.Join(t.TempDir(), "keys.json")
		must.Succeed(t, os.WriteFile(file, []byte(`{"keys":[{`+flaw+","+string(key[1:])+"]}"), 0o600))
		v, err := New(Options{JWKSFile: file})
		if err == nil {
			_, err = v.Verify(sign(t, "RS256", kid("r"), claims(), signers["RS256"]))
		}
		if err != nil {
			t.Errorf("%s: %v", flaw, err)
		}
	}
}

func TestCertificateWithNegativeSerialNumber(t *testing.T) {
	template := &x509.Certificate{SerialNumber: big.NewInt(0x7f4711)}
	der := must.Value(x509.CreateCertificate(rand.Reader, template, template,
		public(signers["EdDSA"]), signers["EdDSA"]))(t)
	der = bytes.Replace(der, []byte{0x7f, 0x47, 0x11}, []byte{0x80, 0x47, 0x11}, 1) // Go creates no such certificate.
	file := filepath.Join(t.TempDir(), "provider.pem")
	must.Succeed(t, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
	if _, err := New(Options{Keys: []Key{{ID: "k", Algorithm: "EdDSA", File: file}}}); err != nil {
		t.Error(err)
	}
}

func TestTokenWithManyGroups(t *testing.T) {
	groups := slices.Repeat([]string{"6f9619ff-8b86-d011-b42d-00c04fc964ff"}, 200)
	token := sign(t, "RS256", kid("RS256"), claims("groups", groups), signers["RS256"])
	if _, err := verifier(t, nil).Verify(token); err != nil {
		t.Errorf("%d bytes: %v", len(token), err)
	}
}

func TestKeySet(t *testing.T) {
	file := writeSet(t,
		jose.JSONWebKey{Key: public(signers["RS256"]), KeyID: "r"},
		jose.JSONWebKey{Key: public(signers["ES256"]), KeyID: "e", Use: "sig"},
		jose.JSONWebKey{Key: public(signers["EdDSA"]), KeyID: "d", Algorithm: "EdDSA"},
		jose.JSONWebKey{Key: secret, KeyID: "h", Algorithm: "HS256"},
		jose.JSONWebKey{Key: public(signers["RS256"]), KeyID: "for encryption", Use: "enc", Algorithm: "RSA-OAEP"})
	v, err := New(Options{JWKSFile: file})
	if err != nil {
		t.Fatal(err)
	}
	for id, algorithm := range map[string]string{"r": "RS256", "e": "ES256", "d": "EdDSA", "h": "HS256"} {
		if _, err := v.Verify(sign(t, algorithm, kid(id), claims(), signers[algorithm])); err != nil {
			t.Errorf("key %s: %v", id, err)
		}
	}
	_, err = v.Verify(sign(t, "RS256", kid("for encryption"), claims(), signers["RS256"]))
	if !errors.Is(err, ErrSignature) {
		t.Errorf("a key for encryption: %v", err)
	}
	// If there is only one key, a token needs no key id.
	v, err = New(Options{JWKSFile: writeSet(t, jose.JSONWebKey{Key: public(signers["EdDSA"])})})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := v.Verify(sign(t, "EdDSA", nil, claims(), signers["EdDSA"])); err != nil {
		t.Errorf("without a key id: %v", err)
	}
}

func TestBadKeys(t *testing.T) {
	weak, err := rsa.GenerateKey(rand.Reader, 1024)
	if err != nil {
		t.Fatal(err)
	}
	private, _ := x509.MarshalPKCS8PrivateKey(signers["ES256"])
	for name, c := range map[string]struct {
		algorithm string
		key       any
		want      string
	}{
		"weak RSA":     {"RS256", weak, "1024 bits"},
		"short secret": {"HS256", []byte("hunter2"), "7 bytes"},
		"PEM as a secret": {
			"HS256", pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: []byte("x")}), "it is PEM",
		},
		"curve":  {"ES384", signers["ES256"], "does not match ES384"},
		"kind":   {"EdDSA", signers["ES256"], "does not match EdDSA"},
		"no PEM": {"ES256", []byte("swordfish"), "not PEM"},
		"private key": {
			"ES256", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), "another kind",
		},
		"PEM of no key":     {"ES256", pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: []byte("x")}), ""},
		"unknown algorithm": {"none", signers["ES256"], "does not match none"},
	} {
		file := filepath.Join(t.TempDir(), "key")
		writeKey(t, file, c.key)
		_, err := New(Options{Keys: []Key{{ID: "k", Algorithm: c.algorithm, File: file}}})
		if err == nil || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), file) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
		if err != nil && (strings.Contains(err.Error(), "hunter2") || strings.Contains(err.Error(), "swordfish")) {
			t.Errorf("%s: the error quotes the key: %v", name, err)
		}
	}
	for name, text := range map[string]string{
		"no JSON": "keys", "no keys": `{"keys":[]}`, "unknown kind": `{"keys":[{"kty":"x"}]}`,
		"secret without algorithm": `{"keys":[{"kty":"oct","k":"` +
			base64.RawURLEncoding.EncodeToString(secret) + `"}]}`,
		"point off the curve": `{"keys":[{"kty":"EC","crv":"P-256","x":"AAAA","y":"AAAA"}]}`,
	} {
		file := filepath.Join(t.TempDir(), "jwks")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := New(Options{JWKSFile: file}); err == nil {
			t.Errorf("key set with %s is accepted", name)
		}
	}
	if _, err := New(Options{JWKSFile: t.TempDir()}); err == nil {
		t.Error("a directory is accepted")
	}
}

// Errors never contain anything from the token.
func TestErrorsHoldNoTokenParts(t *testing.T) {
	v := verifier(t, nil)
	const canary = "MARKER"
	c := claims("sub", canary, "iss", canary, "aud", canary, "jti", canary)
	for _, token := range []string{
		canary, canary + "." + canary + "." + canary,
		sign(t, "HS256", map[string]any{"kid": canary, "typ": canary}, c, secret),
		sign(t, "HS256", map[string]any{"kid": "HS256"}, c, secret),
		sign(t, "none", kid(canary), c, jwt.UnsafeAllowNoneSignatureType),
	} {
		_, err := v.Verify(token)
		if err == nil || strings.Contains(err.Error(), canary) {
			t.Errorf("error is %v", err)
		}
	}
}

func BenchmarkVerifyRemembered(b *testing.B) {
	v := verifier(b, nil)
	token := sign(b, "RS256", kid("RS256"), claims(), signers["RS256"])
	b.ReportAllocs()
	for b.Loop() {
		if _, err := v.Verify(token); err != nil {
			b.Fatal(err)
		}
	}
}

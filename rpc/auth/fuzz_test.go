package auth

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/golang-jwt/jwt/v5"
)

// The verifier accepts only tokens that were signed, and never panics.
func FuzzVerify(f *testing.F) {
	v := verifier(f, nil)
	good := map[string]bool{}
	// One process generates the inputs and others try them. All must therefore sign
	// identical tokens.
	constant := claims("nbf", 1_000_000_000, "exp", 4_000_000_000)
	for algorithm, key := range signers {
		token := sign(f, algorithm, kid(algorithm), constant, key)
		if _, err := v.Verify(token); err != nil {
			f.Fatal(err)
		}
		good[token] = true
		f.Add(token)
		f.Add(token[:strings.LastIndexByte(token, '.')+1])
	}
	f.Add(sign(f, "none", kid("HS256"), claims(), jwt.UnsafeAllowNoneSignatureType))
	f.Add("..")
	f.Fuzz(func(t *testing.T, token string) {
		p, err := v.Verify(token)
		if (err == nil) != (p != nil) {
			t.Fatalf("principal %v with error %v", p, err)
		}
		if err == nil && !good[token] {
			t.Fatalf("a token that nobody has signed is good: %s", token)
		}
	})
}

// The keys of every key set that is accepted fit their algorithms.
func FuzzKeySet(f *testing.F) {
	f.Add([]byte(`{"keys":[{"kty":"oct","alg":"HS256","kid":"a","k":"MDEyMzQ1Njc4OWFiY2RlZg"}]}`))
	f.Add([]byte(`{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}`))
	f.Add([]byte(`{"keys":[{"kty":"RSA","n":"AQAB","e":"AQAB"},{"kty":"EC","crv":"P-256","x":"AA","y":"AA"}]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		file := filepath.Join(t.TempDir(), "jwks.json")
		if err := os.WriteFile(file, text, 0o600); err != nil {
			t.Fatal(err)
		}
		s, err := readKeys(nil, file)
		if err != nil {
			return
		}
		for id, keys := range s.keys {
			for _, k := range keys {
				for _, algorithm := range k.algorithms {
					if err := fits(algorithm, k.key); err != nil || id != k.id {
						t.Fatalf("key %q of %s: %v", id, algorithm, err)
					}
				}
			}
		}
	})
}

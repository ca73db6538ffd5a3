package certs_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/rpc/auth"
)

// A coordinator with the public key accepts the tokens, also those that were signed
// by an earlier command.
func TestDevTokens(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	shop, key, err := certs.Sign(dir, certs.Token{Tenants: []string{"shop"}, TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	admin, _, err := certs.Sign(dir, certs.Token{Tenants: []string{"*"}, Roles: []string{"admin"}, TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	expired, _, err := certs.Sign(dir, certs.Token{Roles: []string{"admin"}, TTL: -time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	verifier, err := auth.New(auth.Options{
		Keys: []auth.Key{{ID: certs.DevTokenKeyID, Algorithm: certs.TokenAlgorithm, File: key}},
	})
	if err != nil {
		t.Fatal(err)
	}
	if p, err := verifier.Verify(shop); err != nil || !p.May("shop") || p.May("other") || p.Has(auth.AdminRole) {
		t.Errorf("of a tenant: %+v, %v", p, err)
	}
	if p, err := verifier.Verify(admin); err != nil || !p.May("other") || !p.Has(auth.AdminRole) {
		t.Errorf("of an administrator: %+v, %v", p, err)
	}
	if _, err := verifier.Verify(expired); err == nil {
		t.Error("an expired token is valid")
	}

	private := filepath.Join(dir, "token-key.pem")
	if info, err := os.Stat(private); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("others may read the private key: %v, %v", info.Mode(), err)
	}
	if err := os.WriteFile(private, []byte("no key"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, _, err := certs.Sign(dir, certs.Token{}); err == nil || !strings.Contains(err.Error(), private) {
		t.Errorf("a damaged key: %v", err)
	}
}

func TestSaveTokenReplacesNoKey(t *testing.T) {
	dir := t.TempDir()
	token, public, err := certs.Sign(dir, certs.Token{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "admin.token")
	for _, path := range []string{file, file, public, filepath.Join(dir, "token-key.pem")} {
		if err := certs.SaveToken(path, token); (err == nil) != (path == file) {
			t.Errorf("save to %s: %v", path, err)
		}
	}
}

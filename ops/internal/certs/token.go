package certs

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/pairdb/coordinator/rpc/auth"
)

// DevTokenKeyID and DevTokenAlgorithm describe the key that signs development tokens.
const (
	DevTokenKeyID     = "dev"
	DevTokenAlgorithm = "EdDSA"
)

// DevToken is the content of a development token.
type DevToken struct {
	KeyID   string   // KeyID is the key's id in the configuration, by default DevTokenKeyID.
	Tenants []string // The tenant "*" stands for all tenants.
	Roles   []string
	Node    string // Node, if set, is the only storage node that a token with the role "storage" may register.
	TTL     time.Duration
}

// SignDev signs a token with the key in dir, and returns the token and the path of the public key.
// A missing key is created.
func SignDev(dir string, t DevToken) (token, publicKey string, err error) {
	publicKey = filepath.Join(dir, "token.pem")
	key, err := devTokenKey(dir, publicKey)
	if err != nil {
		return "", "", fmt.Errorf("create token: %w", err)
	}
	now := time.Now()
	claims := jwt.MapClaims{"sub": DevTokenKeyID, "iat": now.Unix(), "exp": now.Add(t.TTL).Unix()}
	if len(t.Tenants) > 0 {
		claims["tenant_id"] = t.Tenants
	}
	if len(t.Roles) > 0 {
		claims["roles"] = t.Roles
	}
	if t.Node != "" {
		claims[auth.NodeClaim] = t.Node
	}
	unsigned := jwt.NewWithClaims(jwt.SigningMethodEdDSA, claims)
	unsigned.Header["kid"] = cmp.Or(t.KeyID, DevTokenKeyID)
	if token, err = unsigned.SignedString(key); err != nil {
		return "", "", fmt.Errorf("create token: %w", err)
	}
	return token, publicKey, nil
}

// devTokenKey returns the signing key in dir, and creates missing key files.
func devTokenKey(dir, publicKey string) (ed25519.PrivateKey, error) {
	file := filepath.Join(dir, "token-key.pem")
	text, err := readFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		if err := createTokenKey(dir, file); err != nil {
			return nil, err
		}
		text, err = readFile(file)
	}
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, fmt.Errorf("%s contains no PEM key", file)
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	key, ok := parsed.(ed25519.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("%s contains another kind of key than Ed25519", file)
	}
	public, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		return nil, err
	}
	if err := writeNew(publicKey, "PUBLIC KEY", public, 0o644); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	return key, nil
}

func createTokenKey(dir, file string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	return writeNew(file, "PRIVATE KEY", private, 0o600)
}

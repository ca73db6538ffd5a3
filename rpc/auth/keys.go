package auth

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"
)

// Key names a file with a verification key. The file is PEM, or the raw secret for an HS algorithm.
type Key struct {
	ID        string
	Algorithm string
	File      string
}

// The following constants limit key files and reject weak keys.
const (
	maxFileBytes   = 1 << 20
	maxKeys        = 100
	minSecretBytes = 16
	minRSABits     = 2048
)

// algorithms are the supported signature algorithms.
var algorithms = []string{
	"HS256", "HS384", "HS512", "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA",
}

// curves maps ES algorithms to their key sizes in bits.
var curves = map[string]int{"ES256": 256, "ES384": 384, "ES512": 521}

// keySet is a set of keys that were read together.
type keySet struct {
	keys    map[string]verificationKey // keys is indexed by key id.
	skipped []error                    // skipped says why keys of JSON Web Key Sets were left out.
}

func newKeySet() *keySet { return &keySet{keys: map[string]verificationKey{}} }

// verificationKey is a key that is bound to one algorithm. A token that names another algorithm is rejected.
type verificationKey struct {
	id        string
	algorithm string
	own       bool // own is set for the keys in Options.Keys.
	key       any  // key is a []byte, *rsa.PublicKey, *ecdsa.PublicKey or ed25519.PublicKey.
}

// find returns the key with the given id. If the set has exactly one key, the empty id also finds that key.
func (s *keySet) find(id string) (verificationKey, bool) {
	if k, ok := s.keys[id]; ok {
		return k, true
	}
	if id == "" && len(s.keys) == 1 {
		for _, k := range s.keys {
			return k, true
		}
	}
	return verificationKey{}, false
}

func (s *keySet) add(k verificationKey) error {
	if err := fits(k.algorithm, k.key); err != nil {
		return err
	}
	if _, ok := s.keys[k.id]; ok {
		return fmt.Errorf("duplicate key id %q", k.id)
	}
	if len(s.keys) == maxKeys {
		return fmt.Errorf("more than %d keys", maxKeys)
	}
	s.keys[k.id] = k
	return nil
}

func readKeys(keys []Key, jwks string) (*keySet, error) {
	s := newKeySet()
	for _, k := range keys {
		key, err := readKey(k)
		if err == nil {
			err = s.add(verificationKey{id: k.ID, algorithm: k.Algorithm, own: true, key: key})
		}
		if err != nil {
			return nil, fmt.Errorf("key %q, file %s: %w", k.ID, k.File, err)
		}
	}
	if jwks == "" {
		return s, nil
	}
	text, err := readFile(jwks)
	if err == nil {
		err = s.addSet(text, false)
	}
	if err != nil {
		return nil, fmt.Errorf("key set %s: %w", jwks, err)
	}
	return s, nil
}

// union returns the keys of both sets. If both have an id, the key of s is used.
func (s *keySet) union(other *keySet) *keySet {
	all := newKeySet()
	maps.Copy(all.keys, other.keys)
	maps.Copy(all.keys, s.keys)
	return all
}

// errNoKey returns the error for a set without a usable key.
func (s *keySet) errNoKey() error {
	return errors.Join(errors.New("there is no key to verify tokens with"), errors.Join(s.skipped...))
}

func readFile(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || info.Size() > maxFileBytes {
		return nil, fmt.Errorf("no regular file of at most %d bytes", maxFileBytes)
	}
	return os.ReadFile(path)
}

// readKey reads a key file. Errors never quote the file's content.
func readKey(k Key) (any, error) {
	text, err := readFile(k.File)
	if err != nil {
		return nil, err
	}
	isPEM := bytes.Contains(text, []byte("-----BEGIN "))
	if strings.HasPrefix(k.Algorithm, "HS") {
		if isPEM {
			return nil, fmt.Errorf("it is PEM, want the bytes of the secret for %s", k.Algorithm)
		}
		return text, nil
	}
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, errors.New("it is not PEM, want a public key or a certificate")
	}
	switch block.Type {
	case "PUBLIC KEY":
		return x509.ParsePKIXPublicKey(block.Bytes)
	case "RSA PUBLIC KEY":
		return x509.ParsePKCS1PublicKey(block.Bytes)
	case "CERTIFICATE":
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		return cert.PublicKey, nil
	}
	return nil, fmt.Errorf("it is PEM of another kind, want PUBLIC KEY or CERTIFICATE")
}

// fits returns an error if key has the wrong type for algorithm, or is too weak.
func fits(algorithm string, key any) error {
	switch key := key.(type) {
	case []byte:
		if strings.HasPrefix(algorithm, "HS") {
			if len(key) < minSecretBytes {
				return fmt.Errorf("the secret has %d bytes, want at least %d", len(key), minSecretBytes)
			}
			return nil
		}
	case *rsa.PublicKey:
		if strings.HasPrefix(algorithm, "RS") || strings.HasPrefix(algorithm, "PS") {
			if bits := key.N.BitLen(); bits < minRSABits {
				return fmt.Errorf("the RSA key has %d bits, want at least %d", bits, minRSABits)
			}
			return nil
		}
	case *ecdsa.PublicKey:
		if bits, ok := curves[algorithm]; ok && key.Curve.Params().BitSize == bits {
			return nil
		}
	case ed25519.PublicKey:
		if algorithm == "EdDSA" {
			return nil
		}
	}
	return fmt.Errorf("the key type does not match %s", algorithm)
}

// addSet adds the signing keys of a JSON Web Key Set, and skips the others (RFC 7517, section 5).
func (s *keySet) addSet(text []byte, published bool) error {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(text, &set); err != nil {
		return errors.New("it is not a JSON Web Key Set")
	}
	for i, raw := range set.Keys {
		if err := s.addJSON(raw, published); err != nil && len(s.skipped) < maxKeys {
			s.skipped = append(s.skipped, fmt.Errorf("key %d: %w", i+1, err))
		}
	}
	return nil
}

func (s *keySet) addJSON(text []byte, published bool) error {
	var k jose.JSONWebKey
	if err := json.Unmarshal(text, &k); err != nil {
		return errors.New("it is malformed, or has an unknown type") // err is left out, because it may quote the key.
	}
	if k.Algorithm == "" {
		k.Algorithm = usualAlgorithm(k.Key)
	}
	switch {
	case k.Use != "" && k.Use != "sig", !slices.Contains(algorithms, k.Algorithm):
		return errors.New("it is not for a supported signature algorithm")
	case published && !k.IsPublic():
		return errors.New("it is a secret, with which every reader of the set can sign")
	}
	return s.add(verificationKey{id: k.KeyID, algorithm: k.Algorithm, key: k.Key})
}

// usualAlgorithm returns the default algorithm for a JSON Web Key without "alg". A shared secret has no default.
func usualAlgorithm(key any) string {
	switch key := key.(type) {
	case *rsa.PublicKey:
		return "RS256"
	case *ecdsa.PublicKey:
		for name, bits := range curves {
			if key.Curve.Params().BitSize == bits {
				return name
			}
		}
	case ed25519.PublicKey:
		return "EdDSA"
	}
	return ""
}

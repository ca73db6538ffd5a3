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
	"os"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"

	"github.com/pairdb/coordinator/coord/textfile"
)

// Key names a file with a verification key. The file is PEM, or the secret for an HS algorithm.
type Key struct {
	ID        string
	Algorithm string
	File      string
}

// The following constants limit key files and reject weak keys.
const (
	maxFileBytes   = 1 << 20
	minSecretBytes = 16
	minRSABits     = 2048
)

// maxSkipped is how many skipped keys of one set are reported.
const maxSkipped = 100

// ed25519Name is the name that RFC 9864 gives to EdDSA with the curve Ed25519. Both names mean the same here.
const ed25519Name = "Ed25519"

// Algorithms returns the names of the supported signature algorithms.
func Algorithms() []string {
	return []string{
		"HS256", "HS384", "HS512", "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512",
		"EdDSA", ed25519Name,
	}
}

// curves maps ES algorithms to their key sizes in bits.
var curves = map[string]int{"ES256": 256, "ES384": 384, "ES512": 521}

// keySet is a set of keys that were read together.
type keySet struct {
	keys    map[string][]verificationKey // keys is indexed by key id, which need not be unique (RFC 7517, section 4.5).
	skipped []error                      // skipped says why keys of JSON Web Key Sets were left out.
}

func newKeySet() *keySet { return &keySet{keys: map[string][]verificationKey{}} }

// keySource says where a key comes from.
type keySource uint8

const (
	fromProvider keySource = iota // The key came through Verifier.UsePublished.
	fromSetFile                   // The key is in Options.JWKSFile.
	fromKeyFile                   // The key is one of Options.Keys.
)

// verificationKey is a key with the algorithms that it permits. A token that names another algorithm is rejected.
type verificationKey struct {
	id         string
	algorithms []string
	source     keySource
	key        any // key is a []byte, *rsa.PublicKey, *ecdsa.PublicKey or ed25519.PublicKey.
}

// find returns the keys with the given id. If the set has exactly one id, the empty id also finds its keys.
func (s *keySet) find(id string) []verificationKey {
	if id == "" && len(s.keys) == 1 {
		for _, keys := range s.keys {
			return keys
		}
	}
	return s.keys[id]
}

func (s *keySet) add(k verificationKey, algorithms ...string) error {
	for _, algorithm := range algorithms {
		if algorithm == ed25519Name {
			algorithm = "EdDSA"
		}
		if err := fits(algorithm, k.key); err != nil {
			return err
		}
		k.algorithms = append(k.algorithms, algorithm)
	}
	s.keys[k.id] = append(s.keys[k.id], k)
	return nil
}

func readKeys(keys []Key, jwks string) (*keySet, error) {
	s := newKeySet()
	for _, k := range keys {
		if err := s.addFile(k); err != nil {
			return nil, fmt.Errorf("key %q, file %s: %w", k.ID, k.File, err)
		}
	}
	if jwks == "" {
		return s, nil
	}
	if err := s.addSetFile(jwks); err != nil {
		return nil, fmt.Errorf("key set %s: %w", jwks, err)
	}
	return s, nil
}

// errNoKey returns the error for a set without a usable key.
func (s *keySet) errNoKey() error {
	return errors.Join(errors.New("there is no key to verify tokens with"), errors.Join(s.skipped...))
}

func checkFile(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() || info.Size() > maxFileBytes {
		return fmt.Errorf("no regular file of at most %d bytes", maxFileBytes)
	}
	return nil
}

func (s *keySet) addSetFile(path string) error {
	if err := checkFile(path); err != nil {
		return err
	}
	text, err := textfile.ReadFile(path, maxFileBytes)
	if err != nil {
		return err
	}
	return s.addSet(text, fromSetFile)
}

// addFile adds the key in a file. Errors never quote the file's content.
func (s *keySet) addFile(k Key) error {
	if err := checkFile(k.File); err != nil {
		return err
	}
	if strings.HasPrefix(k.Algorithm, "HS") {
		return s.addSecretFile(k)
	}
	key, err := readPublicKey(k.File)
	if err != nil {
		return err
	}
	return s.add(verificationKey{id: k.ID, source: fromKeyFile, key: key}, k.Algorithm)
}

// addSecretFile adds both secrets that a file can mean: its bytes, for a signer that reads the same file, and its text
// without the final line breaks, for a signer that was given the text.
func (s *keySet) addSecretFile(k Key) error {
	raw, err := os.ReadFile(k.File)
	if err != nil {
		return err
	}
	text, _ := textfile.Read(bytes.NewReader(raw), maxFileBytes) // Random bytes have no text.
	text = bytes.TrimRight(text, "\r\n")
	if bytes.Contains(slices.Concat(raw, text), []byte("-----BEGIN ")) {
		return fmt.Errorf("it is PEM, want the bytes of the secret for %s", k.Algorithm)
	}

	if err := s.add(verificationKey{id: k.ID, source: fromKeyFile, key: raw}, k.Algorithm); err != nil {
		return err
	}
	if len(text) < minSecretBytes || bytes.Equal(text, raw) {
		return nil
	}
	return s.add(verificationKey{id: k.ID, source: fromKeyFile, key: text}, k.Algorithm)
}

func readPublicKey(path string) (any, error) {
	text, err := textfile.ReadPEM(path)
	if err != nil {
		return nil, err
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
func (s *keySet) addSet(text []byte, source keySource) error {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(text, &set); err != nil {
		return errors.New("it is not a JSON Web Key Set")
	}
	for i, raw := range set.Keys {
		if err := s.addJSON(raw, source); err != nil && len(s.skipped) < maxSkipped {
			s.skipped = append(s.skipped, fmt.Errorf("key %d: %w", i+1, err))
		}
	}
	return nil
}

func (s *keySet) addJSON(text []byte, source keySource) error {
	k, err := parseWebKey(text)
	if err != nil {
		return errors.New("it is malformed, or has an unknown type") // err is left out, because it may quote the key.
	}
	algorithms := algorithmsOf(k)
	signsTokens := k.Use == "" || k.Use == "sig" || k.Use == "jwt-svid" // The last is the name in a SPIFFE bundle.
	switch {
	case !signsTokens, len(algorithms) == 0:
		return errors.New("it is not for a supported signature algorithm")
	case source == fromProvider && !k.IsPublic():
		return errors.New("it is a secret, with which every reader of the set can sign")
	}
	return s.add(verificationKey{id: k.KeyID, source: source, key: k.Key}, algorithms...)
}

// parseWebKey ignores the certificates of a JSON Web Key. No signature needs them, and the library would refuse
// the key for a flaw in one, such as a thumbprint in another encoding.
func parseWebKey(text []byte) (*jose.JSONWebKey, error) {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(text, &fields); err != nil {
		return nil, err
	}
	for _, name := range []string{"x5c", "x5t", "x5t#S256", "x5u"} {
		delete(fields, name)
	}
	text, err := json.Marshal(fields)
	if err != nil {
		return nil, err
	}
	k := new(jose.JSONWebKey)
	return k, k.UnmarshalJSON(text)
}

// algorithmsOf returns the supported algorithms that a JSON Web Key permits. A public key without "alg" permits all
// algorithms for its type. A shared secret must name its algorithm.
func algorithmsOf(k *jose.JSONWebKey) []string {
	if slices.Contains(Algorithms(), k.Algorithm) {
		return []string{k.Algorithm}
	}
	if k.Algorithm != "" {
		return nil
	}

	switch key := k.Key.(type) {
	case *rsa.PublicKey:
		return []string{"RS256", "RS384", "RS512", "PS256", "PS384", "PS512"}
	case *ecdsa.PublicKey:
		for name, bits := range curves {
			if key.Curve.Params().BitSize == bits {
				return []string{name}
			}
		}
	case ed25519.PublicKey:
		return []string{"EdDSA"}
	}
	return nil
}

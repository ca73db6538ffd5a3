package certs

import (
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// These are the modes of the files that this package writes.
const (
	PublicFile os.FileMode = 0o644
	SecretFile os.FileMode = 0o600
)

// write stores a whole file or nothing, also if the machine fails. The function place gives the file its name:
// os.Rename replaces an existing file, and os.Link fails with fs.ErrExist.
func write(path string, text []byte, mode os.FileMode, place func(from, to string) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-*")
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	defer os.Remove(f.Name())
	_, err = f.Write(text)
	if err := errors.Join(err, f.Chmod(mode), f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return place(f.Name(), path)
}

// readOrCreate returns the first PEM block of a file. A missing file is created with the result of create.
// No file is replaced, so concurrent callers get the same block.
func readOrCreate(path, kind string, mode os.FileMode, create func() ([]byte, error)) ([]byte, error) {
	if !exists(path) {
		der, err := create()
		if err == nil {
			err = os.MkdirAll(filepath.Dir(path), 0o700)
		}
		if err == nil {
			err = write(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), mode, os.Link)
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return nil, err
		}
	}
	text, err := readFile(path)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(text)
	if block == nil || block.Type != kind {
		return nil, fmt.Errorf("%s does not begin with a PEM block %q", path, kind)
	}
	return block.Bytes, nil
}

// privateKey returns the key in a file. A missing file is created with the result of generate.
func privateKey[K crypto.Signer](path string, generate func() (K, error)) (key K, err error) {
	der, err := readOrCreate(path, "PRIVATE KEY", SecretFile, func() ([]byte, error) {
		key, err := generate()
		if err != nil {
			return nil, err
		}
		return x509.MarshalPKCS8PrivateKey(key)
	})
	if err != nil {
		return key, err
	}
	parsed, _ := x509.ParsePKCS8PrivateKey(der) // The type assertion fails for a damaged key, too.
	key, ok := parsed.(K)
	if !ok {
		return key, fmt.Errorf("%s contains no key of the type %T", path, key)
	}
	return key, nil
}

// exists is also true if the file cannot be examined, so that reading the file reports the cause.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// SavePublic replaces a file of public keys in one step, and creates a missing directory.
func SavePublic(path string, text []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return write(path, text, PublicFile, os.Rename)
}

// Create writes a new file in dir, in one step. The error for an existing file wraps fs.ErrExist.
func Create(dir, name, text string, mode os.FileMode) error {
	return write(filepath.Join(dir, name), []byte(text), mode, os.Link)
}

// Replace writes a file in one step, whether or not it exists.
func Replace(path, text string, mode os.FileMode) error {
	return write(path, []byte(text), mode, os.Rename)
}

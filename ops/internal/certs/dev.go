package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// CoordinatorName is the DNS name that storage nodes expect in a coordinator's certificate.
const CoordinatorName = "coordinator"

// devValidity is how long development certificates are valid.
const devValidity = 365 * 24 * time.Hour

// Dev names the files of a certificate authority for development, and of the certificates that the authority
// signed. The authority's private key is not kept, so that nobody can sign further certificates.
type Dev struct {
	CA                              string
	ServerCert, ServerKey           string // A coordinator presents this pair to clients.
	CoordinatorCert, CoordinatorKey string // A coordinator presents this pair to storage nodes.
	StorageCert, StorageKey         string // A storage node presents this pair to coordinators, also when joining.
	ClientCert, ClientKey           string // An application or a person presents this pair to coordinators.
}

// devFiles returns the paths that the development certificates and keys have in dir. The files need not exist.
func devFiles(dir string) Dev {
	at := func(name string) string { return filepath.Join(dir, name+".pem") }
	return Dev{
		CA:         at("ca"),
		ServerCert: at("server"), ServerKey: at("server-key"),
		CoordinatorCert: at("coordinator"), CoordinatorKey: at("coordinator-key"),
		StorageCert: at("storage"), StorageKey: at("storage-key"),
		ClientCert: at("client"), ClientKey: at("client-key"),
	}
}

// WriteDev creates an authority and certificates in dir, for this machine's loopback addresses and for hosts
// (names or addresses). No file is overwritten: if dir has usable certificates for hosts, the error is ErrExist.
func WriteDev(dir string, hosts []string) (Dev, error) {
	files := devFiles(dir)
	if err := files.existing(dir, hosts); err != nil {
		return files, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return files, fmt.Errorf("create certificates: %w", err)
	}
	ca, err := newAuthority()
	if err != nil {
		return files, fmt.Errorf("create certificates: %w", err)
	}
	local := append([]string{"localhost", "127.0.0.1", "::1"}, hosts...)
	server, client := x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth
	err = errors.Join(
		writeNew(files.CA, "CERTIFICATE", ca.cert.Raw, 0o644),
		ca.issue(files.ServerCert, files.ServerKey, "server", local, server),
		ca.issue(files.CoordinatorCert, files.CoordinatorKey, CoordinatorName, []string{CoordinatorName}, client),
		ca.issue(files.StorageCert, files.StorageKey, "storage", local, server, client),
		ca.issue(files.ClientCert, files.ClientKey, "client", []string{"client"}, client),
	)
	if err != nil {
		return files, fmt.Errorf("create certificates: %w", err)
	}
	return files, nil
}

// ErrExist means that the directory already has usable development certificates, so WriteDev wrote nothing.
var ErrExist = errors.New("the certificates exist")

// existing returns nil if no certificate file exists yet. An existing set cannot be extended, because the
// authority's private key was not kept.
func (d Dev) existing(dir string, hosts []string) error {
	var missing []string
	all := []string{d.CA, d.ServerCert, d.ServerKey, d.CoordinatorCert, d.CoordinatorKey, d.StorageCert, d.StorageKey, d.ClientCert, d.ClientKey}
	for _, file := range all {
		if _, err := os.Stat(file); err != nil {
			missing = append(missing, filepath.Base(file))
		}
	}
	if len(missing) == len(all) {
		return nil
	}
	unusable := func(format string, a ...any) error {
		return fmt.Errorf("the certificates in %s "+format+"; delete them to create all of them again", append([]any{dir}, a...)...)
	}
	if len(missing) > 0 {
		return unusable("lack %s", strings.Join(missing, ", "))
	}
	pair, _, err := readPair(d.ServerCert, d.ServerKey)
	if err != nil {
		return unusable("are damaged: %w", err)
	}
	if time.Now().After(pair.Leaf.NotAfter) {
		return unusable("expired on %s", pair.Leaf.NotAfter.Format(time.DateOnly))
	}
	for _, host := range hosts {
		if !slices.Contains(pair.Leaf.DNSNames, host) && pair.Leaf.VerifyHostname(host) != nil {
			return unusable("are not valid for %s", host)
		}
	}
	return fmt.Errorf("%w in %s, and are valid until %s", ErrExist, dir, pair.Leaf.NotAfter.Format(time.DateOnly))
}

// authority signs certificates.
type authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newAuthority() (*authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber: serial(), Subject: pkix.Name{CommonName: "PairDB dev authority"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(devValidity),
		KeyUsage: x509.KeyUsageCertSign, IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	return &authority{cert, key}, err
}

// issue writes a certificate for hosts, and the matching private key.
func (a *authority) issue(certFile, keyFile, name string, hosts []string, usage ...x509.ExtKeyUsage) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		SerialNumber: serial(), Subject: pkix.Name{CommonName: name},
		NotBefore: a.cert.NotBefore, NotAfter: a.cert.NotAfter,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: usage,
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, &key.PublicKey, a.key)
	if err != nil {
		return err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	return errors.Join(writeNew(certFile, "CERTIFICATE", der, 0o644), writeNew(keyFile, "PRIVATE KEY", private, 0o600))
}

// serial returns a positive certificate serial number of 127 random bits, which all implementations accept.
func serial() *big.Int {
	var b [16]byte
	rand.Read(b[:])
	b[0] &= 0x7f
	return new(big.Int).SetBytes(b[:])
}

// writeNew writes a PEM file, which must not exist yet.
func writeNew(path, kind string, der []byte, mode os.FileMode) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	return errors.Join(pem.Encode(f, &pem.Block{Type: kind, Bytes: der}), f.Close())
}

package certs

import (
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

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
	if err := validateNames(hosts); err != nil {
		return files, err
	}
	if err := files.existing(dir, hosts); err != nil {
		return files, err
	}
	key, err := newKey()
	ca := &Authority{key: key}
	if err == nil {
		err = ca.certify(files.CA, Year)
	}
	local := append(loopback(), hosts...)
	server := x509.ExtKeyUsageServerAuth
	client := x509.ExtKeyUsageClientAuth
	sign := func(name string, hosts []string, usage ...x509.ExtKeyUsage) {
		if err == nil {
			_, err = ca.sign(filepath.Join(dir, name), name, hosts, Year, usage...)
		}
	}
	sign("server", local, server)
	sign(CoordinatorName, []string{CoordinatorName}, client)
	sign("storage", local, server, client)
	sign("client", []string{"client"}, client)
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
	all := []string{
		d.CA, d.ServerCert, d.ServerKey, d.CoordinatorCert, d.CoordinatorKey,
		d.StorageCert, d.StorageKey, d.ClientCert, d.ClientKey,
	}
	for _, file := range all {
		if _, err := os.Stat(file); err != nil {
			missing = append(missing, filepath.Base(file))
		}
	}
	if exists(filepath.Join(dir, caKeyFile)) {
		return fmt.Errorf("%s holds an authority; use -authority instead of -dev", dir)
	}
	if len(missing) == len(all) {
		return nil
	}
	unusable := func(format string, a ...any) error {
		return fmt.Errorf("the certificates in %s "+format+"; delete them to create all of them again",
			append([]any{dir}, a...)...)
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

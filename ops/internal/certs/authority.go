package certs

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/rpc/entry/check"
)

// CoordinatorName is the DNS name that storage nodes expect in a coordinator's certificate.
const CoordinatorName = "coordinator"

// The role of a certificate says what its holder can be. The holder's files are ROLE.pem and ROLE-key.pem.
const (
	HostRole    = "host"    // A host is a coordinator, a client of storage nodes, and a storage node.
	StorageRole = "storage" // A storage node serves, but other storage nodes reject its certificate.
	ClientRole  = "client"  // An application serves nothing, and storage nodes reject its certificate.
)

// Year is the default lifetime of a certificate. An authority lasts ten years.
const Year = 365 * 24 * time.Hour

const caFile, caKeyFile = "ca.pem", "ca-key.pem"

// Authority signs certificates. Its directory also holds the key that signs tokens, and is copied to no machine.
type Authority struct {
	Created bool // Created is set if OpenAuthority has made a new authority.

	dir  string
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// OpenAuthority reads the authority in dir, and creates the files that are missing. No file is replaced.
// The directory out is where Issue will write.
func OpenAuthority(dir, out string) (*Authority, error) {
	a := &Authority{dir: dir, Created: !exists(filepath.Join(dir, caKeyFile))}
	issued, _ := filepath.Glob(filepath.Join(out, "*", caFile)) // A malformed pattern matches nothing.
	if a.Created && (len(issued) > 0 || exists(filepath.Join(dir, caFile))) {
		return nil, fmt.Errorf("%s is missing, but certificates exist in %s or %s; "+
			"name the authority that signed them, or two new directories",
			filepath.Join(dir, caKeyFile), dir, out)
	}
	var err error
	if a.key, err = privateKey(filepath.Join(dir, caKeyFile), newKey); err != nil {
		return nil, err
	}
	if err = a.certify(filepath.Join(dir, caFile), 10*Year); err == nil && !exists(filepath.Join(dir, tokenFile)) {
		_, err = tokenKey(dir)
	}
	return a, err
}

func newKey() (*ecdsa.PrivateKey, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) }

// certify reads the authority's own certificate, which is created if the file is missing.
func (a *Authority) certify(path string, ttl time.Duration) error {
	der, err := readOrCreate(path, "CERTIFICATE", PublicFile, func() ([]byte, error) {
		template := &x509.Certificate{
			Subject: pkix.Name{CommonName: "PairDB authority"}, NotBefore: time.Now().Add(-time.Hour),
			NotAfter: time.Now().Add(ttl),
			KeyUsage: x509.KeyUsageCertSign, IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
		}
		return x509.CreateCertificate(rand.Reader, template, template, a.key.Public(), a.key)
	})
	if err != nil {
		return err
	}
	if a.cert, err = x509.ParseCertificate(der); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if time.Now().After(a.cert.NotAfter) {
		return fmt.Errorf("%s expired on %s; delete only this file, and renew all certificates",
			path, a.cert.NotAfter.Format(time.DateOnly))
	}
	return nil
}

// Issued describes the result of Issue.
type Issued struct {
	Dir, Role string
	Expires   time.Time
	Renewed   bool
}

var dnsName = regexp.MustCompile(`^(\*\.)?\w[\w.-]*$`)

// ValidName reports whether a certificate can have the name: an IP address, a DNS name, or a wildcard.
func ValidName(name string) bool {
	if net.ParseIP(name) != nil {
		return true
	}
	return dnsName.MatchString(name) && check.Host(strings.TrimPrefix(name, "*.")) == nil
}

func validateNames(names []string) error {
	for _, name := range names {
		if !ValidName(name) {
			return fmt.Errorf("%q is neither a DNS name nor an IP address", name)
		}
	}
	return nil
}

// ErrNoRole means that Issue was given no role, and has found no certificate to renew.
var ErrNoRole = errors.New("a new certificate needs a role")

// Issue writes the files of one holder to the directory out/names[0]: a certificate that lasts ttl, its key, and the
// authority's public files. An existing certificate is renewed. It keeps its role, its names and its key, so a
// process never finds a certificate and a key that do not match. Only a new certificate needs a role, and
// not even that if all its names are loopback addresses.
func (a *Authority) Issue(out string, names []string, role string, ttl time.Duration) (Issued, error) {
	if err := validateNames(names); err != nil {
		return Issued{}, err
	}
	holder := names[0]
	dir := filepath.Join(out, names[0])
	issued := Issued{Dir: dir, Role: role}
	for _, held := range []string{HostRole, StorageRole, ClientRole} {
		if !exists(filepath.Join(dir, held+".pem")) {
			continue
		}
		old, _, err := readPair(filepath.Join(dir, held+".pem"), filepath.Join(dir, held+"-key.pem"))
		if err == nil && (cmp.Or(role, held) != held || old.Leaf.CheckSignatureFrom(a.cert) != nil) {
			err = errors.New("the certificate has another role or authority")
		}
		if err != nil {
			return issued, fmt.Errorf("renew %s: %w; delete that directory to start again", dir, err)
		}
		issued.Role = held
		issued.Renewed = true
		names = slices.Concat(names, namesOf(old.Leaf))
	}
	if issued.Role == "" && allLoopback(names) {
		issued.Role = HostRole // These names are of a trial's server, and say nothing about an application.
	}
	if issued.Role == "" {
		// A default would give an application a host's certificate, which opens all storage nodes.
		return issued, fmt.Errorf("%s has no certificate to renew, and %w", dir, ErrNoRole)
	}
	usage := []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}
	public := []string{caFile}
	names = slices.Concat(names, loopback())
	switch issued.Role {
	case HostRole:
		names = append(names, CoordinatorName)
		public = append(public, tokenFile)
	case StorageRole:
		if slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, CoordinatorName) }) {
			return issued, fmt.Errorf("the name %q would give access to all storage nodes", CoordinatorName)
		}
	case ClientRole:
		// Storage nodes accept a client by its names, so an application has none.
		names = nil
		usage = usage[:1]
	}
	var err error
	if issued.Expires, err = a.sign(filepath.Join(dir, issued.Role), holder, names, ttl, usage...); err != nil {
		return issued, err
	}
	for _, name := range public {
		text, err := readFile(filepath.Join(a.dir, name))
		if err == nil {
			err = write(filepath.Join(dir, name), text, PublicFile, os.Rename)
		}
		if err != nil {
			return issued, err
		}
	}
	return issued, nil
}

// HostNames returns the names for which the host's certificate in dir was issued, without those that every host has.
// It returns none if that certificate cannot be read.
func HostNames(dir string) []string {
	pair, _, err := readPair(filepath.Join(dir, HostRole+".pem"), filepath.Join(dir, HostRole+"-key.pem"))
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(namesOf(pair.Leaf), func(name string) bool {
		return name == CoordinatorName || slices.Contains(loopback(), name)
	})
}

func namesOf(certificate *x509.Certificate) []string {
	names := slices.Clone(certificate.DNSNames)
	for _, ip := range certificate.IPAddresses {
		names = append(names, ip.String())
	}
	return names
}

func loopback() []string { return []string{"localhost", "127.0.0.1", "::1"} }

func allLoopback(names []string) bool {
	isOther := func(name string) bool { return name != "localhost" && !net.ParseIP(name).IsLoopback() }
	return !slices.ContainsFunc(names, isOther)
}

// sign writes a certificate to base.pem, for the key in base-key.pem, and returns the expiry. A missing key is created.
func (a *Authority) sign(
	base, holder string, hosts []string, ttl time.Duration, usage ...x509.ExtKeyUsage,
) (time.Time, error) {
	key, err := privateKey(base+"-key.pem", newKey)
	if err != nil {
		return time.Time{}, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: holder}, NotBefore: time.Now().Add(-time.Hour),
		NotAfter: time.Now().Add(min(ttl, time.Until(a.cert.NotAfter))),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: usage,
	}
	for _, host := range slices.Compact(slices.Sorted(slices.Values(hosts))) {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	if err != nil {
		return time.Time{}, fmt.Errorf("sign %s.pem: %w", base, err)
	}
	return template.NotAfter, write(base+".pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		PublicFile, os.Rename)
}

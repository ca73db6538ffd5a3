package certs

import (
	"crypto/x509"
	"encoding/pem"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/rpc/auth"
)

// Expiry says when the certificates in a file expire.
type Expiry struct {
	File      string
	Authority bool // Authority is set for a CA bundle.
	auth.Term
}

// contents holds the validity periods of all certificates in a file, sorted by expiry.
type contents struct {
	file        string
	authorities bool // authorities is set for a CA bundle, and unset for a certificate chain.
	terms       []auth.Term
}

// parseContents parses the certificates in PEM text, and ignores other blocks, as package tls does.
func parseContents(file string, text []byte, authorities bool) contents {
	c := contents{file: file, authorities: authorities}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			c.terms = append(c.terms, auth.Term{Expires: cert.NotAfter, Lifetime: cert.NotAfter.Sub(cert.NotBefore)})
		}
	}
	slices.SortFunc(c.terms, func(a, b auth.Term) int { return a.Expires.Compare(b.Expires) })
	return c
}

// expiries returns the next expiry in each file. A chain expires with the earliest certificate.
// Expired authorities in a CA bundle are ignored as long as another authority is valid.
func expiries(files []contents, now time.Time) (all []Expiry) {
	for _, c := range files {
		terms := c.terms
		for c.authorities && len(terms) > 1 && terms[0].Expires.Before(now) {
			terms = terms[1:]
		}
		if len(terms) > 0 {
			all = append(all, Expiry{c.file, c.authorities, terms[0]})
		}
	}
	return all
}

// Expiries describes the certificates that are in use. After a failed reload, the files may hold other certificates.
func (c *Credentials) Expiries(now time.Time) []Expiry {
	return expiries(c.current.Load().contents, now)
}

// Expiries describes the certificates that are in the files now, and omits unreadable files. The method is for
// files that are read again for each connection.
func (f Files) Expiries(now time.Time) []Expiry {
	cert, _ := readFile(f.Cert)
	ca, _ := readFile(f.CA)
	return expiries([]contents{parseContents(f.Cert, cert, false), parseContents(f.CA, ca, true)}, now)
}

// TokenTerm returns when the token in a file expires. An empty file name selects $COORDINATOR_TOKEN.
func TokenTerm(file string) (auth.Term, error) {
	if file == "" {
		return auth.ReadTerm(strings.TrimSpace(os.Getenv("COORDINATOR_TOKEN")))
	}
	text, err := readFile(file)
	if err != nil {
		return auth.Term{}, err
	}
	return auth.ReadTerm(strings.TrimSpace(string(text)))
}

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

// Expiry says when the certificates of a file stop to work.
type Expiry struct {
	File string
	auth.Term
}

// contents holds the terms of all certificates in a file, the first to expire first.
type contents struct {
	file        string
	authorities bool // it is a set of authorities, not a chain
	terms       []auth.Term
}

// parseContents ignores whatever is not a certificate, as package tls does.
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

// expiries returns the next expiry in each file. A chain ends with its first certificate
// that expires. A set of authorities may keep expired ones, as long as another is valid.
func expiries(files []contents, now time.Time) (all []Expiry) {
	for _, c := range files {
		terms := c.terms
		for c.authorities && len(terms) > 1 && terms[0].Expires.Before(now) {
			terms = terms[1:]
		}
		if len(terms) > 0 {
			all = append(all, Expiry{c.file, terms[0]})
		}
	}
	return all
}

// Expiries describes the certificates that are in use. After a failed reload, these are not the ones in the files.
func (c *Credentials) Expiries(now time.Time) []Expiry {
	return expiries(c.current.Load().contents, now)
}

// Expiries describes the certificates that are in the files now. It is for files that are
// read again for each connection. It omits those that it cannot read.
func (f Files) Expiries(now time.Time) []Expiry {
	cert, _ := readFile(f.Cert)
	ca, _ := readFile(f.CA)
	return expiries([]contents{parseContents(f.Cert, cert, false), parseContents(f.CA, ca, true)}, now)
}

// TokenTerm returns the term of the token that is in a file now. Without a file, it is that of $COORDINATOR_TOKEN.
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

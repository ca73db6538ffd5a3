package config

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"time"

	"github.com/pairdb/coordinator/rpc/auth"
)

// Issuer is one jwt block: the keys of an issuer of tokens, and what its tokens permit.
type Issuer struct {
	auth.Options
	JWKSURL    string // JWKSURL is where an identity provider publishes its keys, or empty.
	JWKSCAFile string // JWKSCAFile replaces the system's authorities, unless it is empty.
}

func (b *block) auth(c *Config) {
	b.single("auth", func(b *block) {
		blocks := b.blocks("jwt")
		if len(blocks) == 0 {
			b.report(b.at, "Missing jwt block", "auth needs jwt { ... }, which configures the verification of tokens.")
		}

		lines := map[string]int{}
		for _, jwt := range blocks {
			decoded := decodeIssuer(jwt)
			if line, duplicate := lines[decoded.Issuer]; duplicate {
				jwt.report(jwt.at, "Duplicate issuer", fmt.Sprintf(
					"Each auth.jwt block needs its own issuer, and only one may have none; see line %d.", line))
			}
			lines[decoded.Issuer] = jwt.at.Start.Line
			c.Auth = append(c.Auth, decoded)
		}
	})
}

func decodeIssuer(b *block) Issuer {
	defer b.close()
	i := Issuer{Options: auth.Options{Leeway: 30 * time.Second}}
	b.text(&i.Issuer, "issuer", nil)
	b.text(&i.Audience, "audience", nil)
	b.duration(&i.Leeway, "leeway", 0, maxTimeout)
	b.inputFile(&i.JWKSFile, "jwks_file")
	b.text(&i.JWKSURL, "jwks_url", checkKeysURL)
	b.inputFile(&i.JWKSCAFile, "jwks_ca_file")
	b.text(&i.Claims.Tenant, "tenant_claim", checkID)
	b.text(&i.Claims.Roles, "roles_claim", checkID)
	b.text(&i.Claims.Grants, "grants_claim", checkID)
	decodeKeys(b, &i.Options)
	decodeSubjects(b, &i.Options)

	switch {
	case i.JWKSURL != "":
		checkProvider(b, &i, "jwks_url")
	case i.Issuer != "":
		checkProvider(b, &i, "an issuer")
	}
	if i.JWKSCAFile != "" && b.attr("jwks_url") == nil {
		b.report(b.at, "Missing jwks_url", "jwks_ca_file has no effect without jwks_url.")
	}
	return i
}

// checkProvider reports what a block lacks that is an identity provider's because of a setting.
func checkProvider(b *block, i *Issuer, setting string) {
	if i.Issuer == "" || i.Audience == "" {
		b.report(b.at, "Missing issuer or audience",
			"A block with "+setting+" needs issuer and audience, "+
				"because the provider also signs tokens for other services.")
	}
	if len(i.Subjects) == 0 && i.Claims == (auth.ClaimNames{}) {
		b.report(b.at, "Missing subject or claim",
			"A block with "+setting+` is a provider's, so its tokens would permit nothing. Add a block subject "SUB" `+
				"{ ... }, or name the claims that you trust in tenant_claim, roles_claim or grants_claim.")
	}
}

func decodeKeys(b *block, o *auth.Options) {
	keys := b.blocks("key", "kid")
	if len(keys) == 0 && b.attr("jwks_file") == nil && b.attr("jwks_url") == nil {
		b.report(b.at, "Missing keys", `auth.jwt needs key "KID" { ... }, jwks_file or jwks_url, to verify tokens.`)
	}
	ids := map[string]bool{}
	for _, key := range keys {
		out := auth.Key{ID: key.label}
		if ids[key.label] {
			key.report(key.labelAt, "Duplicate key", fmt.Sprintf("%q is defined twice.", key.label))
		}
		ids[key.label] = true
		key.text(&out.Algorithm, "algorithm", oneOf(auth.Algorithms()...))
		key.inputFile(&out.File, "file")
		if key.attr("algorithm") == nil || key.attr("file") == nil {
			key.report(key.at, "Incomplete key", "auth.jwt.key needs algorithm and file.")
		}
		o.Keys = append(o.Keys, out)
		key.close()
	}
}

func checkKeysURL(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.User != nil {
		return errors.New("want https://HOST/PATH")
	}
	if u.Scheme == "https" || (u.Scheme == "http" && IsLoopback(net.JoinHostPort(u.Hostname(), "0"))) {
		return nil
	}
	return errors.New("want https, or http at a loopback address")
}

func decodeSubjects(b *block, o *auth.Options) {
	for _, s := range b.blocks("subject", "sub") {
		var grants, roles []string
		s.texts(&grants, "grants", func(string) error { return nil }) // NewRights checks them.
		s.texts(&roles, "roles", oneOf(auth.Roles()...))
		rights, err := auth.NewRights(nil, grants, roles)
		_, duplicate := o.Subjects[s.label]
		switch {
		case err != nil:
			s.report(s.at, "Invalid grants", capital(err.Error())+".")
		case duplicate:
			s.report(s.labelAt, "Duplicate subject", fmt.Sprintf("%q is defined twice.", s.label))
		case s.label == "", s.attr("grants") == nil && s.attr("roles") == nil:
			s.report(s.at, "Incomplete subject", "auth.jwt.subject needs a name, and grants or roles.")
		}
		if o.Subjects == nil {
			o.Subjects = map[string]auth.Rights{}
		}
		o.Subjects[s.label] = rights
		s.close()
	}
}

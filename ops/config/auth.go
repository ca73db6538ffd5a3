package config

import (
	"errors"
	"fmt"
	"net"
	"net/url"

	"github.com/pairdb/coordinator/rpc/auth"
)

// Provider says where an identity provider publishes its keys. URL is empty without a provider.
type Provider struct {
	URL    string
	CAFile string // CAFile replaces the system's authorities, unless it is empty.
}

func (p *Provider) decode(b *block, o *auth.Options) {
	b.text(&p.URL, "jwks_url", checkKeysURL)
	b.inputFile(&p.CAFile, "jwks_ca_file")
	if p.URL != "" && (o.Issuer == "" || o.Audience == "") {
		b.report(b.at, "Missing issuer or audience",
			"jwks_url needs issuer and audience, because the provider also signs tokens for other services.")
	}
	if p.CAFile != "" && b.attr("jwks_url") == nil {
		b.report(b.at, "Missing jwks_url", "jwks_ca_file has no effect without jwks_url.")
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

package auth

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

// Options say which tokens of one issuer are valid, and what they permit.
type Options struct {
	Issuer, Audience string // A token must match Issuer and Audience. An empty field is not checked.
	Leeway           time.Duration
	Keys             []Key
	JWKSFile         string

	// Claims names the claims that give rights. An Issuer is a provider, wherever its keys come from, and a claim
	// without a name is then ignored. Without an Issuer, the claim has its default name.
	Claims ClaimNames
	// Subjects gives rights, by the claim sub, to tokens whose Claims have no tenants, no grants and none of Roles.
	Subjects map[string]Rights

	// Refresh is set if an identity provider's keys arrive through Verifier.UsePublished. Verify calls it for a token
	// of this issuer whose signature no key confirms, and tries again. It must limit its rate and its duration.
	Refresh func()
	// Skipped receives why keys of a JSON Web Key Set are not used, and may be nil.
	Skipped func(error)
}

// ClaimNames are the names of the claims that list a token's tenants, roles and grants.
type ClaimNames struct{ Tenant, Roles, Grants string }

func (n ClaimNames) withDefaults() ClaimNames {
	return ClaimNames{cmp.Or(n.Tenant, "tenant_id"), cmp.Or(n.Roles, "roles"), cmp.Or(n.Grants, GrantsClaim)}
}

// issuerRules judges the claims of the tokens that one issuer's keys have signed.
type issuerRules struct {
	Options
	now       func() time.Time
	timely    *jwt.Validator // timely checks the claims exp and nbf.
	addressed *jwt.Validator // addressed also checks iss and aud.
}

func newIssuerRules(o Options, now func() time.Time) *issuerRules {
	checks := []jwt.ParserOption{jwt.WithExpirationRequired(), jwt.WithLeeway(o.Leeway), jwt.WithTimeFunc(now)}
	timely := jwt.NewValidator(checks...)
	if o.Issuer != "" {
		checks = append(checks, jwt.WithIssuer(o.Issuer))
	}
	if o.Audience != "" {
		checks = append(checks, jwt.WithAudience(o.Audience))
	}
	return &issuerRules{Options: o, now: now, timely: timely, addressed: jwt.NewValidator(checks...)}
}

func (r *issuerRules) reportSkipped(keys *keySet) {
	if len(keys.skipped) > 0 && r.Skipped != nil {
		r.Skipped(errors.Join(keys.skipped...))
	}
}

// basis is all that a principal's rights depend on, apart from the token.
type basis struct {
	issuer *issuerRules
	names  ClaimNames
}

// accept returns the caller of a token whose signature the issuer's key k has confirmed.
func (r *issuerRules) accept(claims jwt.MapClaims, k verificationKey) (*Principal, error) {
	p := &Principal{Issuer: r.Issuer, KeyID: k.id, basis: basis{issuer: r}}
	validator := r.addressed
	switch {
	case k.source == fromKeyFile && r.Refresh != nil && claims["iss"] == nil && claims["aud"] == nil:
		// The options describe a provider, but this token is of the kind that "coordinator token" signs.
		p.Issuer = ""
		p.basis.names = ClaimNames{}.withDefaults()
		validator = r.timely
	case r.Issuer != "":
		// A provider also signs the claims of other applications, which may have their own role "admin".
		p.basis.names = r.Claims
	default:
		p.basis.names = r.Claims.withDefaults()
	}

	if err := validator.Validate(claims); err != nil {
		return nil, plain(err)
	}
	if err := r.read(p, claims); err != nil {
		return nil, err
	}
	return p, nil
}

// read copies from the claims the caller's identity and permissions.
func (r *issuerRules) read(p *Principal, claims jwt.MapClaims) error {
	term, err := termOf(claims)
	if err != nil {
		return err
	}
	p.term = term
	p.longLived = term.longLived(r.now())
	p.until = term.Expires.Add(r.Leeway)
	if begins, err := claims.GetNotBefore(); err != nil {
		return ErrClaims
	} else if begins != nil {
		p.from = begins.Add(-r.Leeway)
	}
	if issued, _ := claims.GetIssuedAt(); issued != nil { // An invalid claim counts as absent.
		p.issued = max(issued.Unix(), 0)
	}

	if p.Subject, err = claims.GetSubject(); err != nil {
		return ErrClaims
	}
	if p.Rights, err = p.basis.names.rights(claims, r.Subjects[p.Subject]); err != nil {
		return err
	}
	if p.Has(StorageRole) { // NodeClaim counts with every key, because it can only take rights away.
		nodes, limited := claims[NodeClaim]
		p.nodes, err = names(nodes)
		p.anyNode = !limited
	}
	return err
}

// rights returns the rights that the named claims state, or else those of the token's subject.
func (n ClaimNames) rights(claims jwt.MapClaims, ofSubject Rights) (Rights, error) {
	delete(claims, "") // The empty name of an ignored claim must find nothing.
	tenants, tenantsErr := names(claims[n.Tenant])
	roles, rolesErr := names(claims[n.Roles])
	claim, restricted := claims[n.Grants]
	grants, grantsErr := names(claim)
	if err := cmp.Or(tenantsErr, rolesErr, grantsErr); err != nil {
		return Rights{}, err
	}

	_, isList := claim.([]any)
	rights, err := NewRights(tenants, grants, roles)
	if err != nil || (restricted && !isList) {
		return Rights{}, ErrGrants
	}
	if tenants == nil && grants == nil && !slices.ContainsFunc(Roles(), rights.Has) {
		return ofSubject, nil // Roles that mean nothing here take nothing away.
	}
	return rights, nil
}

// names returns the strings of a claim that is a string, a list of strings, or absent.
func names(claim any) ([]string, error) {
	switch c := claim.(type) {
	case nil:
		return nil, nil
	case string:
		return []string{c}, nil
	case []any:
		list := make([]string, len(c))
		for i := range c {
			name, ok := c[i].(string)
			if !ok {
				return nil, ErrClaims
			}
			list[i] = name
		}
		return list, nil
	}
	return nil, ErrClaims
}

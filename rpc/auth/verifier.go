package auth

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/golang-jwt/jwt/v5"
	"github.com/maypok86/otter/v2"
)

// Verify returns the following errors. The errors quote nothing from the token, and may be sent to the caller.
var (
	ErrMalformed   = errors.New("the token is malformed")
	ErrSignature   = errors.New("invalid token signature, or unknown key or algorithm")
	ErrExpired     = errors.New("the token has expired")
	ErrRevoked     = errors.New("the token was revoked")
	ErrNotYetValid = errors.New("the token is not valid yet")
	ErrIssuer      = errors.New("invalid token issuer")
	ErrAudience    = errors.New("invalid token audience")
	ErrClaims      = errors.New("a required token claim is missing or has the wrong type")
	ErrGrants      = errors.New("the token's grants are malformed, or come with a tenant claim or the role admin")
)

// MaxTokenBytes is the size limit of a token.
const MaxTokenBytes = 8 << 10

// maxCached is how many valid tokens are cached, so that a signature is not verified for every request.
const maxCached = 10_000

// Options say which tokens are valid.
type Options struct {
	Issuer, Audience string // A token must match Issuer and Audience. An empty field is not checked.
	Leeway           time.Duration
	TenantClaim      string // TenantClaim names the claim that lists the tenants (default "tenant_id").
	RolesClaim       string // RolesClaim names the claim that lists the roles (default "roles").
	Keys             []Key
	JWKSFile         string
	Now              func() time.Time // Now is the clock (default time.Now).

	// Subjects gives rights, by the claim sub, to tokens that have no claim for tenants, grants or roles.
	Subjects map[string]Rights
	// Refresh is set if an identity provider's keys arrive through Verifier.UsePublished. Verify calls it for a token
	// whose signature no key confirms, and tries again. It must limit its rate and its duration.
	Refresh func()
	// Skipped receives why keys of a JSON Web Key Set are not used, and may be nil.
	Skipped func(error)
}

// DefaultTenantClaim and DefaultRolesClaim are the claims that are read unless Options names other claims.
const DefaultTenantClaim, DefaultRolesClaim = "tenant_id", "roles"

// Verifier verifies tokens, and is safe for concurrent use.
type Verifier struct {
	opts   Options
	parser *jwt.Parser
	// addressed checks the claims iss and aud.
	addressed *jwt.Validator
	state     atomic.Pointer[state]

	mu               sync.Mutex // mu guards the two sets whose union is in state.
	files, published *keySet

	revocations atomic.Pointer[Revocations]
	expiries    expiries
}

// state is a set of keys, with a cache of the tokens that were verified against this set.
type state struct {
	keys *keySet
	good *otter.Cache[[sha256.Size]byte, *Principal]
}

// New returns a verifier with the keys in the files that o names.
func New(o Options) (*Verifier, error) {
	o.TenantClaim = cmp.Or(o.TenantClaim, DefaultTenantClaim)
	o.RolesClaim = cmp.Or(o.RolesClaim, DefaultRolesClaim)
	if o.Now == nil {
		o.Now = time.Now
	}
	settings := []jwt.ParserOption{
		jwt.WithValidMethods(algorithms), jwt.WithExpirationRequired(), jwt.WithStrictDecoding(),
		jwt.WithLeeway(o.Leeway), jwt.WithTimeFunc(o.Now),
	}
	parser := jwt.NewParser(settings...)
	if o.Issuer != "" {
		settings = append(settings, jwt.WithIssuer(o.Issuer))
	}
	if o.Audience != "" {
		settings = append(settings, jwt.WithAudience(o.Audience))
	}
	v := &Verifier{
		opts: o, parser: parser, addressed: jwt.NewValidator(settings...), published: newKeySet(),
		expiries: expiries{holders: map[Holder]Expiry{}},
	}
	if err := v.Reload(); err != nil {
		return nil, err
	}
	return v, nil
}

// Paths returns the files with the keys.
func (v *Verifier) Paths() []string {
	var paths []string
	for _, k := range v.opts.Keys {
		paths = append(paths, k.File)
	}
	if v.opts.JWKSFile != "" {
		paths = append(paths, v.opts.JWKSFile)
	}
	return paths
}

// Reload reads the keys again. Tokens of removed keys are rejected from then on. If a
// file is invalid, Reload fails and the keys do not change.
func (v *Verifier) Reload() error {
	keys, err := readKeys(v.opts.Keys, v.opts.JWKSFile)
	if err != nil {
		return err
	}
	if len(keys.keys) == 0 && v.opts.Refresh == nil {
		return keys.errNoKey()
	}
	v.replace(&v.files, keys)
	return nil
}

// UsePublished replaces the identity provider's keys by a JSON Web Key Set. Without a usable key in the set,
// UsePublished fails and the keys do not change.
func (v *Verifier) UsePublished(set []byte) error {
	keys := newKeySet()
	if err := keys.addSet(set, true); err != nil {
		return err
	}
	if len(keys.keys) == 0 {
		return keys.errNoKey()
	}
	v.replace(&v.published, keys)
	return nil
}

// replace sets v.files or v.published.
func (v *Verifier) replace(field **keySet, keys *keySet) {
	if len(keys.skipped) > 0 && v.opts.Skipped != nil {
		v.opts.Skipped(errors.Join(keys.skipped...))
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	*field = keys
	good := otter.Must(&otter.Options[[sha256.Size]byte, *Principal]{MaximumSize: maxCached})
	v.state.Store(&state{v.files.union(v.published), good})
}

// Verify returns the caller that a valid token names, or one of the errors of this package.
//
// Valid tokens are cached by SHA-256 digest. The time of a lookup therefore does not
// show how much of a guessed token is right.
func (v *Verifier) Verify(token string) (*Principal, error) {
	tried := v.state.Load()
	p, err := v.lookUp(tried, token)
	if v.opts.Refresh == nil || !errors.Is(err, ErrSignature) {
		return p, err
	}
	if v.state.Load() == tried {
		v.opts.Refresh()
	}
	return v.lookUp(v.state.Load(), token)
}

func (v *Verifier) lookUp(s *state, token string) (*Principal, error) {
	if len(token) > MaxTokenBytes {
		return nil, ErrMalformed
	}
	digest := sha256.Sum256(unsafe.Slice(unsafe.StringData(token), len(token)))
	if p, ok := s.good.GetIfPresent(digest); ok {
		return p, v.inTime(p)
	}
	p, err := v.verify(s.keys, token)
	if err != nil {
		return nil, err
	}
	s.good.Set(digest, p)
	return p, v.inTime(p)
}

// StillValid fails if the token of a principal has expired or was revoked, or if the signing key was removed
// since Verify returned the principal. It waits only for outdated revocations (see Revocations.Await).
func (v *Verifier) StillValid(p *Principal, token string) error {
	if p.keys == v.state.Load().keys {
		return v.inTime(p)
	}
	_, err := v.lookUp(v.state.Load(), token)
	return err
}

// inTime accepts a verified token if it is valid now.
func (v *Verifier) inTime(p *Principal) error {
	v.awaitRevocations()
	now := v.opts.Now()
	switch {
	case !now.Before(p.until):
		return ErrExpired
	case now.Before(p.from):
		return ErrNotYetValid
	case v.WhollyRevoked(p):
		return ErrRevoked
	}
	v.expiries.use(p, now)
	return nil
}

func (v *Verifier) verify(keys *keySet, token string) (*Principal, error) {
	claims := jwt.MapClaims{}
	p := &Principal{keys: keys}
	_, err := v.parser.ParseWithClaims(token, claims, func(t *jwt.Token) (any, error) {
		// A verifier must reject tokens with unknown critical extensions, and this package knows no extension.
		if _, critical := t.Header["crit"]; critical {
			return nil, ErrMalformed
		}
		id, isText := t.Header["kid"].(string)
		if _, there := t.Header["kid"]; there && !isText {
			return nil, ErrMalformed
		}
		k, ok := keys.find(id)
		if !ok || k.algorithm != t.Method.Alg() {
			return nil, ErrSignature
		}
		p.KeyID = k.id
		return k.key, nil
	})
	// A provider needs Issuer and Audience, but the tokens of "coordinator token" have neither.
	exempt := v.opts.Refresh != nil && keys.keys[p.KeyID].own && claims["iss"] == nil && claims["aud"] == nil
	if err == nil && !exempt {
		err = v.addressed.Validate(claims)
	}
	if err != nil {
		return nil, plain(err)
	}
	if err := v.read(p, claims); err != nil {
		return nil, err
	}
	return p, nil
}

// plain converts an error of the JWT parser to one of this package's errors, which quote nothing from the token.
func plain(err error) error {
	for _, kind := range []struct{ theirs, ours error }{
		{ErrMalformed, ErrMalformed},
		{jwt.ErrTokenMalformed, ErrMalformed},
		{jwt.ErrTokenSignatureInvalid, ErrSignature},
		{jwt.ErrTokenUnverifiable, ErrSignature},
		{jwt.ErrTokenExpired, ErrExpired},
		{jwt.ErrTokenNotValidYet, ErrNotYetValid},
		{jwt.ErrTokenInvalidIssuer, ErrIssuer},
		{jwt.ErrTokenInvalidAudience, ErrAudience},
	} {
		if errors.Is(err, kind.theirs) {
			return kind.ours
		}
	}
	return ErrClaims
}

// read copies from the claims the caller's identity and permissions.
func (v *Verifier) read(p *Principal, claims jwt.MapClaims) error {
	term, err := termOf(claims)
	if err != nil {
		return err
	}
	p.term = term
	p.longLived = term.longLived(v.opts.Now())
	p.until = term.Expires.Add(v.opts.Leeway)
	if begins, err := claims.GetNotBefore(); err != nil {
		return ErrClaims
	} else if begins != nil {
		p.from = begins.Add(-v.opts.Leeway)
	}
	if p.Subject, err = claims.GetSubject(); err != nil {
		return ErrClaims
	}
	if p.Rights, err = v.rightsOf(claims); err != nil {
		return err
	}
	if claims[v.opts.TenantClaim] == nil && claims[v.opts.RolesClaim] == nil && claims[GrantsClaim] == nil {
		p.Rights = v.opts.Subjects[p.Subject]
	}
	if issued, _ := claims.GetIssuedAt(); issued != nil { // An invalid claim counts as absent.
		p.issued = max(issued.Unix(), 0)
	}
	if p.Has(StorageRole) {
		nodes, limited := claims[NodeClaim]
		p.nodes, err = names(nodes)
		p.anyNode = !limited
	}
	return err
}

func (v *Verifier) rightsOf(claims jwt.MapClaims) (Rights, error) {
	tenants, tenantsErr := names(claims[v.opts.TenantClaim])
	roles, rolesErr := names(claims[v.opts.RolesClaim])
	claim, restricted := claims[GrantsClaim]
	grants, grantsErr := names(claim)
	if err := cmp.Or(tenantsErr, rolesErr, grantsErr); err != nil {
		return Rights{}, err
	}
	_, isList := claim.([]any)
	rights, err := NewRights(tenants, grants, roles)
	if err != nil || (restricted && !isList) {
		return Rights{}, ErrGrants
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

// String returns only the subject, so that logs contain nothing else from the token.
func (p *Principal) String() string { return fmt.Sprintf("subject %q", p.Subject) }

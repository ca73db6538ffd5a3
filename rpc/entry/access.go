package entry

import (
	"errors"
	"fmt"

	"github.com/pairdb/coordinator/rpc/auth"
)

// access is what a token must permit for a method.
type access uint8

const (
	accessTenant     access = iota + 1 // the tenant of the request
	accessEachTenant                   // the tenant of each operation of a stream
	accessTenantOrAdmin
	accessAdmin
	accessAnyone // any valid token
)

var (
	errUnauthenticated = errors.New("unauthenticated")
	errForbidden       = errors.New("forbidden")

	errOtherTenant = fmt.Errorf("%w: the token does not allow this", errForbidden)
	errNoAdmin     = fmt.Errorf("%w: the token lacks the role %s", errForbidden, auth.AdminRole)
	errNoRule      = errors.New("the method has no access rule")
)

// Caller is the sender of requests. It is nil if requests need no token.
type Caller struct {
	verifier  *auth.Verifier
	principal *auth.Principal
	token     string
}

// Token is the token that came with a request or a connection.
type Token struct {
	Text string // empty if there was none
	Want string // how clients of the protocol send one, for the error if there was none
}

// Authenticate returns the sender that a token stands for.
func (g *Gate) Authenticate(token Token) (*Caller, error) {
	if g.opts.Auth == nil {
		return nil, nil
	}
	if token.Text == "" {
		return nil, fmt.Errorf("%w: want %s", errUnauthenticated, token.Want)
	}
	principal, err := g.opts.Auth.Verify(token.Text)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errUnauthenticated, err)
	}
	return &Caller{g.opts.Auth, principal, token.Text}, nil
}

// StillValid fails when the caller's token has expired or its key was revoked.
// Long responses and streams check it from time to time.
func (c *Caller) StillValid() error {
	if c == nil {
		return nil
	}
	if err := c.verifier.StillValid(c.principal, c.token); err != nil {
		return fmt.Errorf("%w: %w", errUnauthenticated, err)
	}
	return nil
}

// allow fails if the caller's token does not permit a request for m. Tenant is
// the tenant that the request names.
func (c *Caller) allow(m *Method, tenant string) error {
	if c == nil {
		return nil
	}
	switch m.access {
	case accessAnyone:
		return nil
	case accessAdmin:
		if c.principal.Admin() {
			return nil
		}
		return errNoAdmin
	case accessTenantOrAdmin:
		if c.principal.Admin() {
			return nil
		}
	case accessTenant:
	default:
		return errNoRule
	}
	return c.mayReach(tenant)
}

// May fails if the caller's token does not permit a tenant, or the id is invalid.
func (c *Caller) May(tenant string) error {
	if err := checkTenant(tenant); err != nil {
		return err
	}
	return c.mayReach(tenant)
}

// OnlyTenant returns the tenant that the caller's token permits, if it names exactly one.
func (c *Caller) OnlyTenant() string {
	if c == nil {
		return ""
	}
	return c.principal.OnlyTenant()
}

// mayReach fails if the caller's token does not permit a tenant. An invalid
// tenant id is reported as such to every caller.
func (c *Caller) mayReach(tenant string) error {
	if c == nil || c.principal.May(tenant) {
		return nil
	}
	if err := checkTenant(tenant); err != nil {
		return err
	}
	return errOtherTenant
}

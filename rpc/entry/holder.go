package entry

import (
	"time"

	"github.com/pairdb/coordinator/rpc/entry/admission"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/limit"
)

// AuthenticationTimeout is how long an HTTP or Redis connection may stay open without a valid token.
const AuthenticationTimeout = 10 * time.Second

// Holder returns the name under which the caller's connections and memory are counted. The name is the token's
// only tenant, or else the token's issuer and subject. All callers without a token share one name.
func (c *Caller) Holder() string {
	if c == nil {
		return admission.Anonymous
	}
	if tenant := c.principal.OnlyTenant(); tenant != "" {
		return tenant
	}
	return c.principal.Issuer + ":" + c.principal.Subject // No tenant's id has a colon.
}

// Account returns the account that counts the memory of a caller's connections.
func (g *Gate) Account(c *Caller) limit.Account { return g.limiter.Account(c.Holder()) }

// NewPool returns the connection limiter of a listener, for the given number of authenticated connections (places).
// The timeout is how long a connection may stay unauthenticated.
func (g *Gate) NewPool(p rejections.Protocol, places int, timeout time.Duration) *admission.Pool {
	return admission.New(admission.Options{
		Places: places, Timeout: timeout, Protocol: p, Rejections: g.Rejections(), Warn: g.opts.Warn,
	})
}

package entry

import (
	"context"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/rpc/auth"
)

// The Gate checks a token when a request arrives, and the engine asks the request's guard when the request reaches a
// tenant. By then, the engine knows the revocations that precede that tenant. A guard looks only at revocations, so
// a token that expires meanwhile does not fail a request that has begun.

var errTokenRevoked = fmt.Errorf("%w: %w", errUnauthenticated, auth.ErrRevoked)

// ConfirmToken fails if the caller's token was revoked, or if the coordinator is cut off and cannot tell.
func (g *Gate) ConfirmToken(ctx context.Context, c *Caller) error {
	if c == nil {
		return nil
	}
	if !g.IsOpen() {
		return g.Traffic.Closed()
	}
	confirm := g.engine().ConfirmTokens
	if confirm == nil {
		return nil
	}
	if err := confirm(ctx); err != nil {
		return err
	}
	return c.StillValid()
}

// roleGuard is the guard of a request that a role permits. The role outlasts the loss of some of the token's tenants.
type roleGuard struct{ caller *Caller }

// Check implements guard.Guard.
func (g roleGuard) Check(*coord.Tenant) error {
	if g.caller.verifier.WhollyRevoked(g.caller.principal) {
		return errTokenRevoked
	}
	return nil
}

// tokenGuard is the guard of a request that a grant permits, and that reaches no keys.
type tokenGuard struct{ caller *Caller }

// Check implements guard.Guard.
func (g tokenGuard) Check(t *coord.Tenant) error {
	if err := g.caller.checkRevoked(t.ID); err != nil {
		return err
	}
	return roleGuard(g).Check(t)
}

// grantGuard is the guard of a request for keys or leases. Only an administrator's reach a closed tenant.
type grantGuard struct{ caller *Caller }

// Check implements guard.Guard.
func (g grantGuard) Check(t *coord.Tenant) error {
	if err := tokenGuard(g).Check(t); err != nil || !t.Closed || g.caller.admin() {
		return err
	}
	return guard.Open{}.Check(t)
}

// guard returns a new guard for a request, or nil if it needs none. The guard does not refer to the Call, which may be
// reused.
func (c *Call) guard() guard.Guard {
	if access := c.Method.access; access == accessTenant || access == accessWholeTenant {
		// A scan, a flush or a wait must not continue in a later tenant with the same id, even if no token forbids it.
		return &guard.Pin{Caller: c.callerGuard()}
	}
	return c.callerGuard()
}

// callerGuard returns the guard for the sender of a request, or nil.
func (c *Call) callerGuard() guard.Guard {
	m := c.Method
	switch {
	case c.Caller == nil && !m.permittedByRole():
		// Without tokens, the application looks like an administrator. So only the method tells the two apart.
		return guard.Open{}
	case c.Caller == nil:
		return nil
	case m.access == 0: // The request is from Gate.ServeOperator, which has checked the role.
		return roleGuard{c.Caller}
	case m.access == accessAdmin, m.access == accessJoin, slices.ContainsFunc(m.roles, c.Caller.Has):
		return roleGuard{c.Caller}
	case m.access == accessTenantOrAdmin:
		return tokenGuard{c.Caller}
	}
	return grantGuard{c.Caller}
}

// operationContext is the context of a caller's asynchronous operations. It never ends, and carries only their guard.
type operationContext struct {
	context.Context
	guard guard.Guard
}

// anonymousOperations is the operationContext where requests need no token.
var anonymousOperations = operationContext{context.Background(), guard.Open{}}

// Value implements context.Context.
func (c *operationContext) Value(key any) any {
	if key == (guard.Key{}) {
		return c.guard
	}
	return nil
}

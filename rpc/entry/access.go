package entry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/auth"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

// access is what a token must permit for a method.
type access uint8

const (
	accessTenant        access = iota + 1 // The token must permit the request's tenant. A scope checks each name.
	accessEachTenant                      // The token must permit the tenant of each operation in a stream or request.
	accessAllTenants                      // The token needs a grant for "*". The request's prefix decides which.
	accessWholeTenant                     // The token must permit writing all keys of the request's tenant.
	accessTenantOrAdmin                   // The token must meet accessTenant or accessAdmin.
	accessAdmin                           // The token needs the role admin, or one of Method.roles.
	accessJoin                            // The token needs the role admin, or the role storage for the joining node.
)

var (
	errUnauthenticated = errors.New("unauthenticated")
	errForbidden       = errors.New("forbidden")

	errRevoked     = fmt.Errorf("%w: %w for this tenant", errUnauthenticated, auth.ErrRevoked)
	errOtherTenant = fmt.Errorf("%w: the token does not allow this", errForbidden)
	errOtherNode   = fmt.Errorf("%w: the token's claim %s does not name this storage node",
		errForbidden, auth.NodeClaim)
	errNoJoin  = fmt.Errorf("%w: the token lacks the role %s or %s", errForbidden, auth.AdminRole, auth.StorageRole)
	errNoTrace = fmt.Errorf("%w, which a trace needs because it names storage nodes", ErrNoAdmin)
	errNoRule  = errors.New("the method has no access rule")
)

// ErrNoAdmin rejects a request whose token lacks the role admin.
var ErrNoAdmin = fmt.Errorf("%w: the token lacks the role %s", errForbidden, auth.AdminRole)

// Caller is the authenticated sender of requests. A nil *Caller means that requests need no token.
type Caller struct {
	verifier   *auth.Verifier
	principal  *auth.Principal
	token      string
	operations operationContext
	// tenant is set once the caller's connection or waiting request depends on one of the token's tenants.
	tenant atomic.Pointer[string]
	// askedRevoked is set once the caller has asked for a tenant that its token has lost.
	askedRevoked atomic.Bool
}

// Token is the bearer token that came with a request or a connection.
type Token struct {
	Text string // Text is empty if the client sent no token.
	Want string // Want tells a client without a token how to send a token in this protocol.
}

// Bearer returns the token in a header of the form "Bearer TOKEN". want becomes Token.Want.
func Bearer(header, want string) Token {
	if scheme, text, _ := strings.Cut(header, " "); strings.EqualFold(scheme, "bearer") {
		return Token{Text: text, Want: want}
	}
	return Token{Want: want}
}

// Authenticate verifies a token and returns the sender. The sender is nil if requests need no token.
func (g *Gate) Authenticate(token Token) (*Caller, error) {
	if g.opts.Auth == nil {
		return nil, nil
	}
	if token.Text == "" {
		return nil, fmt.Errorf("%w: want %s", errUnauthenticated, token.Want)
	}
	principal, err := g.opts.Auth.Verify(token.Text)
	if errors.Is(err, auth.ErrNoKeySet) {
		// The token may be valid. Clients retry this error, and another coordinator may have the keys.
		return nil, fmt.Errorf("%w: %w", errStarting, err)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errUnauthenticated, err)
	}
	c := &Caller{verifier: g.opts.Auth, principal: principal, token: token.Text}
	c.operations = operationContext{context.Background(), grantGuard{c}}
	return c, nil
}

// StillValid fails if the caller's token has expired, was revoked, or has lost its key. Every access check calls it.
// After a pause of the process, StillValid waits for the revocations, so the engine's goroutines must not call it.
func (c *Caller) StillValid() error {
	if c == nil {
		return nil
	}
	if err := c.verifier.StillValid(c.principal, c.token); err != nil {
		return fmt.Errorf("%w: %w", errUnauthenticated, err)
	}
	if tenant := c.tenant.Load(); tenant != nil && c.verifier.Revoked(c.principal, *tenant) {
		return errRevoked
	}
	return nil
}

// NeedsNewToken reports whether the token is no longer valid, or was revoked for the tenant of an earlier operation.
func (c *Caller) NeedsNewToken() bool {
	return c != nil && (c.askedRevoked.Load() || c.StillValid() != nil)
}

// bind makes StillValid fail once the token is revoked for a tenant, although it may name further tenants.
func (c *Caller) bind(tenant string) {
	if c != nil {
		c.tenant.Store(new(strings.Clone(tenant)))
	}
}

// validityInterval is how often a request without a timeout checks the caller's token again.
const validityInterval = 500 * time.Millisecond

// whileValid calls handle with a context that ends when the token is no longer valid.
func (c *Caller) whileValid(ctx context.Context, handle func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go c.cancelWhenInvalid(ctx, cancel)

	err := handle(ctx)
	if write, ok := errors.AsType[*coord.WriteError](err); ok && write.Outcome == coord.InDoubt {
		// The token's error would tell the client that the write had no effect.
		return err
	}

	cause := context.Cause(ctx)
	panics.Resume(cause)
	if err != nil && errors.Is(cause, errUnauthenticated) {
		// The handler has seen only a cancellation. The client must learn that it needs a new token.
		return cause
	}
	return err
}

// cancelWhenInvalid checks the token periodically until ctx ends, and passes the error of a failed check to cancel.
func (c *Caller) cancelWhenInvalid(ctx context.Context, cancel context.CancelCauseFunc) {
	defer panics.Handle(cancel) // A request whose token is no longer checked must end.
	ticker := time.NewTicker(validityInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			if err := c.StillValid(); err != nil {
				cancel(err)
			}
		}
	}
}

// SignIn fails if a connection may not select a tenant, or the tenant is known not to exist.
func (g *Gate) SignIn(ctx context.Context, c *Caller, tenant string) error {
	c.bind(tenant)
	if err := c.May(tenant); err != nil {
		return err
	}

	// The sign-in succeeds if the tenant cannot be looked up, because later operations report that failure.
	canLookUp := g.Traffic.Closed() == nil
	if !canLookUp {
		return nil
	}
	if err := g.learnTenant(ctx, tenant); errors.Is(err, coord.ErrTenantNotFound) {
		return err
	}
	return nil
}

// allow fails if the caller's token does not permit method m for this tenant and administered object, such as a node.
func (c *Caller) allow(m *Method, tenant, target string) error {
	if c == nil {
		return nil // Requests need no token.
	}
	if err := c.StillValid(); err != nil {
		return err
	}
	if slices.ContainsFunc(m.roles, c.Has) {
		return nil // A role such as backup permits its methods for all tenants.
	}

	switch m.access {
	case accessTenant:
		return c.allowTenant(m, tenant)
	case accessEachTenant:
		return nil // The request names no tenant. Each of its operations asks a scope.
	case accessAllTenants:
		return nil // Checker.permitAllTenants knows the prefix, and names the grant for it.
	case accessWholeTenant:
		return c.MayWrite(tenant, "") // Every key has the empty prefix.
	case accessTenantOrAdmin:
		if c.admin() {
			return nil
		}
		return c.allowTenant(m, tenant)
	case accessAdmin:
		return c.allowAdmin(m)
	case accessJoin:
		return c.allowJoin(target)
	default:
		return errNoRule // A forgotten rule must not open a method to everybody.
	}
}

// allowTenant fails if the caller's token does not permit the tenant of a request for m.
func (c *Caller) allowTenant(m *Method, tenant string) error {
	if m.rechecksToken() {
		// The request must end if the token loses this tenant, even if the token stays valid for others.
		c.bind(tenant)
	}
	return c.mayReach(tenant)
}

// allowAdmin fails if the caller lacks the role admin. The error names all roles that would permit m.
func (c *Caller) allowAdmin(m *Method) error {
	if c.admin() {
		return nil
	}
	if m.roles != nil {
		return fmt.Errorf("%w or %s", ErrNoAdmin, strings.Join(m.roles, " or "))
	}
	return ErrNoAdmin
}

// allowJoin fails if the caller may not add a storage node to the cluster.
func (c *Caller) allowJoin(node string) error {
	if c.admin() || c.principal.MayJoin(node) {
		return nil
	}
	if c.principal.Has(auth.StorageRole) {
		return errOtherNode
	}
	return errNoJoin
}

// callKey is the context key of the *Call in a request that Gate.Serve handles.
type callKey struct{}

// CallOf returns the Call in a context from Gate.Serve, or else an empty Call.
func CallOf(ctx context.Context) *Call {
	if c, ok := ctx.Value(callKey{}).(*Call); ok {
		return c
	}
	return new(Call)
}

func callerOf(ctx context.Context) *Caller { return CallOf(ctx).Caller }

// IsAdmin reports whether the caller of AddStorageNode has the role admin, or needs no token.
// The context must come from the Serve call of that request.
func IsAdmin(ctx context.Context) bool { return CallOf(ctx).Caller.admin() }

// admin reports whether the caller has the role admin, or needs no token.
func (c *Caller) admin() bool { return c == nil || c.principal.Has(auth.AdminRole) }

// Has reports whether the caller has a role, or the role admin, or needs no token.
func (c *Caller) Has(role string) bool { return c.admin() || c.principal.Has(role) }

// seesNodes reports whether errors for the caller may name storage nodes. These roles know all nodes anyway.
func (c *Caller) seesNodes() bool { return c.Has(auth.StorageRole) || c.Has(auth.BackupRole) }

// MayTrace fails if the caller may not see the trace of a request.
func (c *Caller) MayTrace() error {
	if c.admin() {
		return nil
	}
	return errNoTrace
}

// NeedsTokens reports whether requests need a token.
func (g *Gate) NeedsTokens() bool { return g.opts.Auth != nil }

// Grants returns the keys that the caller's token names.
func (c *Caller) Grants() []auth.Grant {
	if c == nil {
		return []auth.Grant{{Tenant: auth.AllTenants, Write: true}}
	}
	return c.principal.Grants()
}

// ServeOperator calls handle if the token is valid and has the role, which may be empty. The context of handle names
// the caller (see CallOf), and ends when the token becomes invalid. ServeOperator also works while the coordinator
// rejects other requests, as during startup, when operators need the console most. Only the role admin, which
// reaches keys, must wait for Gate.Open, because revocations are unknown until then. The result is nil after a success.
func (g *Gate) ServeOperator(ctx context.Context, r OperatorRequest, handle func(context.Context)) *Failure {
	caller, err := g.authorizeOperator(r)
	call := g.operatorCall(r, caller)
	defer g.auditOperator(call, err)
	if err != nil {
		failure := Explain(err, "")
		g.Rejections().Add(rejections.Ops, rejections.Reason(failure.Reason))
		return failure
	}

	ctx = new(call.newContext(ctx))
	if caller == nil {
		handle(ctx) // There is no token that could become invalid.
		return nil
	}
	_ = caller.whileValid(ctx, func(ctx context.Context) error { // The callback never fails.
		handle(ctx)
		return nil
	})
	return nil
}

// authorizeOperator checks the token and the role of a request. The sender of a valid token is returned with an error
// too, so that the audit log can name who was refused.
func (g *Gate) authorizeOperator(r OperatorRequest) (*Caller, error) {
	caller, err := g.Authenticate(r.Token)
	if err != nil {
		return nil, err
	}
	if r.Role != "" && !caller.Has(r.Role) {
		return caller, fmt.Errorf("%w: the token lacks the role %s", errForbidden, r.Role)
	}
	if r.Role == auth.AdminRole && !g.IsOpen() {
		// This role reaches keys, and it is not yet known whether the token was revoked.
		return caller, g.Traffic.Closed()
	}
	return caller, nil
}

// May fails if the caller's token does not permit a tenant, or the id is invalid.
func (c *Caller) May(tenant string) error {
	return cmp.Or(check.Tenant(tenant), c.mayReach(tenant))
}

// OnlyTenant returns the tenant of a token that permits exactly one tenant, and "" for any other token.
func (c *Caller) OnlyTenant() string {
	if c == nil {
		return ""
	}
	return c.principal.OnlyTenant()
}

// mayReach fails if the caller's token does not permit a tenant. An invalid id yields an invalid-request error instead.
func (c *Caller) mayReach(tenant string) error {
	if c == nil {
		return nil
	}
	invalid := c.StillValid() // This comes first, because it brings outdated revocations up to date.
	if err := c.checkRevoked(tenant); err != nil {
		return err
	}
	if c.principal.May(tenant) {
		return invalid
	}
	return cmp.Or(check.Tenant(tenant), errOtherTenant)
}

// checkRevoked fails if the caller's token is known to have lost a tenant. It never waits.
func (c *Caller) checkRevoked(tenant string) error {
	if c.verifier.Revoked(c.principal, tenant) {
		c.askedRevoked.Store(true)
		return errRevoked
	}
	return nil
}

package entry

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/limit"
)

// MaxBatchItems limits the operations in a batch and the versions in an import.
const MaxBatchItems = 1000

// Group is one request that consists of operations on several keys. A Group is validated and admitted as a whole,
// runs at the pace that the tenant's limits allow, and fails as a whole.
//
// The protocol calls Add for each operation, and then Admit. The protocol starts an operation, with Operation.Group
// set, when fewer than Width operations are in flight and Due has passed. After the last operation has ended, the
// protocol calls Release. Only one goroutine may call these methods.
type Group struct {
	gate     *Gate
	scope    scope
	demand   limit.Demand
	invalid  error // invalid is the error of the first invalid or forbidden operation.
	grant    *limit.Grant
	started  int
	growth   limit.Need // growth is what the writes add to the tenant's storage at most.
	reserved bool       // reserved is set once the quota has been charged with growth.

	mu      sync.Mutex
	failure *Failure // failure belongs to the first operation that failed.
	changed int      // changed counts the writes that succeeded.
	doubted int      // doubted counts the failed writes that may still take effect.
}

// NewGroup returns a group without operations.
func (g *Gate) NewGroup(caller *Caller, tenant string) *Group {
	return &Group{gate: g, scope: g.Checker.scope(caller, tenant)}
}

// Add validates an operation, and adds the operation to the totals that Admit checks against the tenant's limits.
func (p *Group) Add(r *KeyRequest, readOnly bool) {
	p.demand.Operations++
	err := cmp.Or(check.Key(r.Key, r.Raw), p.scope.permit(ofKeys, r.Key, !readOnly))
	if err == nil && !readOnly && !r.Delete {
		err = check.Value(r.Value, p.gate.opts.MaxValue)
		p.demand.Bytes += len(r.Value)
		for resource, bytes := range p.gate.Checker.mostNeed(r, len(r.Value)) {
			p.growth[resource] += bytes
		}
	}
	if err != nil && p.invalid == nil {
		p.invalid = fmt.Errorf("operation %d: %w", p.demand.Operations, err)
	}
}

// Invalid returns the error of the first invalid or forbidden operation, or nil.
func (p *Group) Invalid() error { return p.invalid }

// Admit checks all operations against the tenant's limits at once. The rate limit must let them start within
// Gate.MaxTimeout. After an error, the group must not be used.
func (p *Group) Admit(ctx context.Context) (err error) {
	tenant := p.scope.tenant
	if err := cmp.Or(p.scope.err, check.Tenant(tenant)); err != nil {
		return err
	}
	p.grant, err = p.gate.admitAll(ctx, tenant, p.demand, p.gate.MaxTimeout())
	return err
}

// Reserve charges the tenant's quota for all writes of an admitted group, so that the quota cannot reject only some.
// If the result is false without an error, the current values decide: the protocol must then start one transaction
// with Operation.Group set, instead of the writes. A group that is too large for a transaction gets the quota's error.
func (p *Group) Reserve(tenant string) (fits bool, err error) {
	l := p.gate.limiter
	if p.growth == (limit.Need{}) {
		return true, nil
	}
	p.reserved = l.Reserve(tenant, p.growth)
	if !p.reserved && (p.demand.Operations > coord.MaxTransactionKeys || p.demand.Bytes > coord.MaxChangedBytes) {
		err = l.Store(tenant, p.growth)
		p.reserved = err == nil
	}
	return p.reserved, err
}

// admitAll admits all operations of a request with several keys. The tenant's rate limit must let the last operation
// start within the timeout, and before the deadline of ctx.
func (g *Gate) admitAll(
	ctx context.Context, tenant string, d limit.Demand, timeout time.Duration,
) (*limit.Grant, error) {
	_ = g.learnTenant(ctx, tenant) // The operations themselves report a missing tenant later.
	return g.limiter.Admit(tenant, d, time.Until(limit.Within(ctx, timeout)).Round(time.Millisecond))
}

// Width returns how many operations may be in flight at once.
func (p *Group) Width() int { return p.grant.Width() }

// Due returns when the tenant's rate limit lets the group's next operation start.
func (p *Group) Due() time.Time { return p.grant.Due(p.started) }

// Release stops counting the group's operations as in flight.
func (p *Group) Release() { p.grant.Release() }

// enter counts the group's next operation as started. Admit has already checked the tenant's limits.
func (p *Group) enter(deadline time.Time) limit.Pass {
	p.started++
	return p.grant.Enter(deadline)
}

// ended records the result of an operation.
func (p *Group) ended(o *Operation) {
	failed := o.Failure != nil && o.Failure != KeyNotFound
	if !failed && !o.Method.changesKeys() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case !failed:
		p.changed++
		return
	case o.Failure.Outcome == coord.InDoubt.String():
		p.doubted++
	}
	if p.failure == nil {
		p.failure = o.Failure
	}
}

// Failure returns the failure of the whole request, or nil if no operation failed. The outcome is not_applied only
// if no operation has taken effect or ever will. The caller must wait until all operations have ended.
func (p *Group) Failure() *Failure {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.failure == nil || p.changed+p.doubted == 0 {
		return p.failure
	}
	whole := *p.failure
	whole.Outcome, whole.RetryAfter = coord.InDoubt.String(), 0
	whole.Message += fmt.Sprintf("; of %d operations, %d writes have succeeded, and %d more may take effect",
		p.demand.Operations, p.changed, p.doubted)
	return &whole
}

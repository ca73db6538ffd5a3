package entry

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/limit"
)

// MaxBatchItems limits the operations in a batch and the versions in an import.
const MaxBatchItems = 1000

// Group is one request that consists of operations on several keys. A Group is validated and admitted as a whole,
// and runs at the pace that the tenant's limits allow.
//
// The protocol calls Add for each operation, and then Admit. The protocol starts an operation, with Operation.Group
// set, when fewer than Width operations are in flight and Await or Take has allowed it. After the last operation has
// ended, the protocol calls Release. Only one goroutine may call these methods.
type Group struct {
	gate  *Gate
	scope scope

	// Add sets these fields.
	demand  limit.Demand
	sizes   []int // sizes has the bytes that each operation writes.
	invalid error // invalid is the error of the first invalid or forbidden operation.

	// These fields apply from Admit to Release.
	grant   *limit.Grant
	started int // started counts the operations that Take has allowed.

	results groupResults
}

// groupResults sums up the ended operations of a Group. It is safe for concurrent use.
type groupResults struct {
	mu           sync.Mutex
	firstFailure *Failure
	applied      int // applied counts the writes that succeeded.
	inDoubt      int // inDoubt counts the failed writes that may still take effect.
}

// NewGroup returns a group without operations. The pace is limit.Whole or limit.Divisible.
func (g *Gate) NewGroup(caller *Caller, tenant string, pace limit.Pace) *Group {
	return &Group{gate: g, scope: g.Checker.scope(caller, tenant), demand: limit.Demand{Pace: pace}}
}

// Add validates an operation, and adds the operation to the totals that Admit checks against the tenant's limits.
func (group *Group) Add(r *KeyRequest, readOnly bool) {
	group.demand.Operations++
	err := cmp.Or(check.Key(r.Key, r.Raw), group.scope.permit(ofKeys, r.Key, !readOnly))
	writesValue := !readOnly && !r.Delete
	size := 0
	if err == nil && writesValue {
		err = check.Value(r.Value, group.gate.opts.MaxValue)
		size = len(r.Value)
	}
	group.demand.Bytes += size
	group.sizes = append(group.sizes, size)
	if err != nil && group.invalid == nil {
		group.invalid = fmt.Errorf("operation %d: %w", group.demand.Operations, err)
	}
}

// Invalid returns the error of the first invalid or forbidden operation, or nil.
func (group *Group) Invalid() error { return group.invalid }

// Admit checks all operations against the tenant's limits at once. They wait for the tenant's rates for at most
// Gate.MaxTimeout. After an error, the group must not be used.
func (group *Group) Admit(ctx context.Context) (err error) {
	tenant := group.scope.tenant
	if err := cmp.Or(group.scope.err, check.Tenant(tenant)); err != nil {
		return err
	}
	group.grant, err = group.gate.admitAll(ctx, tenant, group.demand, group.gate.MaxTimeout())
	return err
}

// admitAll admits all operations of a request with several keys. The deadline of ctx can shorten the timeout.
func (g *Gate) admitAll(
	ctx context.Context, tenant string, d limit.Demand, timeout time.Duration,
) (*limit.Grant, error) {
	_ = g.learnTenant(ctx, tenant) // The operations themselves report a missing tenant later.
	return g.limiter.Admit(tenant, d, time.Until(limit.Within(ctx, timeout)).Round(time.Millisecond))
}

// Width returns how many operations may be in flight at once.
func (group *Group) Width() int { return group.grant.Width() }

// Take is limit.Grant.Take for the group's next operation.
func (group *Group) Take() (wait time.Duration, err error) {
	wait, err = group.grant.Take(group.sizes[group.started])
	if wait == 0 && err == nil {
		group.started++
	}
	return wait, err
}

// Await repeats Take until the next operation may start, and reports whether it had to wait. It fails as Take does,
// or with the error of ctx.
func (group *Group) Await(ctx context.Context) (waited bool, err error) {
	for {
		wait, err := group.Take()
		if wait == 0 {
			return waited, err
		}
		waited = true
		if !backoff.Sleep(ctx, wait) {
			return waited, ctx.Err()
		}
	}
}

// Write is Gate.Write for an operation that Await has allowed. Unlike the other methods, it is safe for concurrent use.
func (group *Group) Write(ctx context.Context, r *KeyRequest) (coord.WriteResult, error) {
	return group.gate.write(ctx, r, group)
}

// Release stops counting the group's operations as in flight.
func (group *Group) Release() { group.grant.Release() }

// add records the result of an operation.
func (r *groupResults) add(o *Operation) {
	failed := o.Failure != nil && o.Failure != KeyNotFound
	if !failed && !o.Method.changesKeys() {
		return // A successful read has no bearing on the group's outcome.
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if !failed {
		r.applied++
		return
	}
	if o.Failure.Outcome == coord.InDoubt.String() {
		r.inDoubt++
	}
	if r.firstFailure == nil {
		r.firstFailure = o.Failure
	}
}

// Failure returns the failure of the whole request, or nil if no operation failed. The outcome is not_applied only
// if no operation has taken effect or ever will. The caller must wait until all operations have ended.
func (group *Group) Failure() *Failure {
	r := &group.results
	r.mu.Lock()
	defer r.mu.Unlock()
	noEffect := r.applied+r.inDoubt == 0
	if r.firstFailure == nil || noEffect {
		return r.firstFailure
	}

	// The failure of one operation may invite a retry, which would repeat the writes of the others.
	whole := *r.firstFailure
	whole.Outcome = coord.InDoubt.String()
	whole.RetryAfter = 0
	whole.Message += fmt.Sprintf("; of %d operations, %d writes have succeeded, and %d more may take effect",
		group.demand.Operations, r.applied, r.inDoubt)
	return &whole
}

package limit

import (
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// MaxRequestDebt is by how many bytes an admitted request may overdraw the tenant's limit of bytes per second, before
// the request's further reads and updates fail.
const MaxRequestDebt = coord.MaxCollectedBytes

// Demand is the total that a request with several keys asks of the tenant's limits.
type Demand struct {
	Operations int // Operations is the number of the request's operations, at least 1.
	Bytes      int // Bytes is the size of all data that the client sent, such as values and script arguments.
	Debt       int // Debt is by how many bytes the tenant's byte rate may be overdrawn without rejecting the request.
}

// Grant admits all operations of one request, so that no limit rejects a part of the request. In return, the request
// runs at most Width operations at once, each no earlier than Due. A Grant is safe for concurrent use.
type Grant struct {
	limiter *Limiter
	pass    Pass // pass counts the whole request, with the bytes that the client sent, as in flight.
	width   int64
	paid    int // paid is how many of the request's operations have been charged to the tenant's rate limit.
	timeout time.Duration
	began   time.Time
	tokens  float64 // tokens is how many of the request's operations the tenant's rate limit lets start at once.
	rate    float64 // rate is the tenant's limit of operations per second, which paces the rest. 0 means no limit.
}

// maxWidth is how many operations of one request are in flight at most.
const maxWidth = 1024

// ErrTooLong rejects a request with more operations than the tenant's rate permits in time. ErrTooLong wraps ErrRate.
var ErrTooLong = fmt.Errorf("%w", ErrRate)

// Admit accepts all operations of a request, or fails with a *Rejection. Admit requires that Enter would accept one
// operation, and that the tenant's rate permits the last operation within the timeout. Until that operation is due,
// the tenant's other requests are rejected. The caller must release the Grant.
func (l *Limiter) Admit(id string, d Demand, timeout time.Duration) (*Grant, error) {
	now := time.Now()
	check := func() error { return l.checkDuration(id, d.Operations, timeout) }
	if err := l.confirmed(l.tenant(id, l.now()), id, check); err != nil {
		l.limited.Add(1)
		return nil, err
	}
	pass, err := l.EnterInDebt(id, d.Bytes, d.Debt, now.Add(timeout))
	if err != nil {
		return nil, err
	}
	// The request takes at most half of the coordinator's free capacity for concurrent operations.
	free := (l.window.allowed.Load() - l.inFlight.Load()) / 2
	g := &Grant{
		limiter: l, pass: pass, began: now, paid: d.Operations, timeout: timeout,
		width: max(min(int64(d.Operations), maxWidth, free), 1),
	}
	t := pass.tenant
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.limits.Concurrency != coord.NoLimit {
		g.width = max(min(g.width, 1+t.limits.Concurrency-t.inFlight.Load()), 1)
	}
	t.inFlight.Add(g.width - 1)
	l.inFlight.Add(g.width - 1)
	if t.operations != nil {
		now = time.Now()
		g.tokens = 1 + t.operations.TokensAt(now)
		g.rate = float64(t.operations.Limit())
		spend(t.operations, d.Operations-1, now)
	}
	return g, nil
}

// Learn sets the limits from a tenant's record before the tenant cache (Options.Of) has them. Otherwise the tenant's
// first request would be admitted with any number of operations.
func (l *Limiter) Learn(id string, own coord.TenantLimits) {
	if t := l.tenant(id, l.now()); t != l.overflow {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.own = own
	}
}

// Forget drops the state of all tenants. Operations in flight stay admitted.
func (l *Limiter) Forget() {
	l.tenants.Range(func(id, t any) bool {
		if l.tenants.CompareAndDelete(id, t) {
			l.count.Add(-1)
		}
		return true
	})
}

// checkDuration rejects operations that take longer than the timeout at the tenant's rate.
func (l *Limiter) checkDuration(id string, operations int, timeout time.Duration) error {
	now := l.now()
	t := l.tenant(id, now)
	t.mu.Lock()
	defer t.mu.Unlock()
	l.lookUp(t, id, now) // Outdated limits would let too many operations pass.
	if t.operations == nil {
		return nil
	}
	if most := float64(t.operations.Limit()) * max(timeout, time.Second).Seconds(); float64(operations) > most {
		return reject(ErrTooLong, 0,
			"the request has %d operations, want at most %.0f, which take %v at the tenant's limit of %d per second",
			operations, most, max(timeout, time.Second), t.limits.OperationsPerSecond)
	}
	return nil
}

// Extend raises the number of operations of a request that has found more keys. Extend fails with ErrTooLong
// where Admit would have. Only one goroutine may call Extend.
func (g *Grant) Extend(id string, operations int) error {
	if operations <= g.paid {
		return nil
	}
	if err := g.Check(id, operations); err != nil {
		return err
	}
	t := g.pass.tenant
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.operations != nil {
		spend(t.operations, operations-g.paid, time.Now())
	}
	g.paid = operations
	return nil
}

// Check fails with ErrTooLong where Admit would have refused a number of operations. Check charges nothing.
func (g *Grant) Check(id string, operations int) error {
	err := g.limiter.checkDuration(id, operations, g.timeout)
	if err != nil {
		g.limiter.limited.Add(1)
	}
	return err
}

// Width returns how many operations may be in flight at once.
func (g *Grant) Width() int { return int(g.width) }

// Due returns when the tenant's rate limit lets the request's operation with the given index start. Indexes begin at 0.
func (g *Grant) Due(index int) time.Time {
	missing := float64(index+1) - g.tokens
	if g.rate == 0 || missing <= 0 {
		return g.began
	}
	return g.began.Add(time.Duration(missing / g.rate * float64(time.Second)))
}

// Enter starts one operation of the admitted request. The caller must pass the result to Limiter.Leave.
func (g *Grant) Enter(deadline time.Time) Pass {
	l := g.limiter
	return Pass{tenant: g.pass.tenant, began: l.now(), due: int64(deadline.Sub(l.origin)), granted: true}
}

// errUntimed keeps the duration of a whole request out of the overload detection, which measures single operations.
var errUntimed = errors.New("not an operation")

// Release stops counting the request as in flight. Limiter.Leave must have been called for all of its operations.
func (g *Grant) Release() {
	g.pass.tenant.inFlight.Add(1 - g.width)
	g.limiter.inFlight.Add(1 - g.width)
	g.limiter.Leave(g.pass, 0, errUntimed)
}

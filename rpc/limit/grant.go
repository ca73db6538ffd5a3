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

// Pace says how a request with several keys keeps to the tenant's rates.
type Pace int

const (
	// AtOnce is for a transaction. It never waits, and its operations are paid for afterwards.
	AtOnce Pace = iota
	// Whole is for a request that calls Grant.Take before each operation, and must not be cut short. What is left
	// at the end of its timeout runs at once, and is paid for afterwards.
	Whole
	// Divisible is like Whole, but the operations that are left at the end of the timeout are rejected.
	Divisible
)

// Demand is the total that a request with several keys asks of the tenant's limits.
type Demand struct {
	Operations int // Operations is the number of the request's operations, at least 1.
	Bytes      int // Bytes is the size of all data that the client sent, such as values and script arguments.
	Debt       int // Debt is by how many bytes the tenant's byte rate may be overdrawn without rejecting the request.
	Pace       Pace
}

// Grant admits all operations of one request. In return, the request runs at most Width operations at once, and
// leaves a share of the tenant's rates to other requests (see bucket). A Grant is safe for concurrent use.
type Grant struct {
	limiter *Limiter
	pass    Pass // pass counts the whole request, with the bytes that the client sent, as in flight.
	width   int64
	paid    int // paid is how many operations the request was admitted for, or has found since.
	timeout time.Duration
	pace    Pace
	// lastStart is when the request stops waiting for the rates, so that its response is in time.
	lastStart time.Time
	deletion  deletion

	// The tenant's mutex guards these fields. In a request that calls Take, their buckets never change.
	operations, bytes installments
	started           bool // started is set once Take has let an operation start.
}

// A request stops waiting for the rates a tenth of its timeout early, and at most maxMargin early.
const maxMargin = 500 * time.Millisecond

// maxWidth is how many operations of one request are in flight at most.
const maxWidth = 1024

// ErrTooLong rejects a request with more operations than the tenant's rate permits in time. ErrTooLong wraps ErrRate.
var ErrTooLong = fmt.Errorf("%w", ErrRate)

// Admit accepts all operations of a request, or fails with a *Rejection. Admit requires that Enter would accept one
// operation, and that earlier large requests leave room for this one. Unless the request is Divisible, the tenant's
// rate must also permit the last operation within the timeout. The caller must release the Grant.
func (l *Limiter) Admit(id string, d Demand, timeout time.Duration) (*Grant, error) {
	now := time.Now()
	check := func() error { return l.checkDemand(id, d, timeout) }
	if err := l.confirmed(l.tenant(id, l.now()), id, check); err != nil {
		l.limited.Add(1)
		return nil, err
	}
	charged := 0
	if d.Pace == AtOnce {
		charged = d.Bytes
	}
	pass, err := l.enter(id, d.Bytes, charged, d.Debt, now.Add(timeout))
	if err != nil {
		return nil, err
	}

	// The request takes at most half of the free capacity for concurrent operations, of the coordinator and the tenant.
	free := (l.window.allowed.Load() - l.inFlight.Load()) / 2
	g := &Grant{
		limiter: l, pass: pass, paid: d.Operations, timeout: timeout, pace: d.Pace,
		lastStart: now.Add(timeout - min(timeout/10, maxMargin)),
		width:     max(min(int64(d.Operations), maxWidth, free), 1),
	}
	t := pass.tenant
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.limits.Concurrency != coord.NoLimit {
		g.width = max(min(g.width, 1+(t.limits.Concurrency-t.inFlight.Load())/2), 1)
	}
	t.inFlight.Add(g.width - 1)
	l.inFlight.Add(g.width - 1)

	now = time.Now()
	g.chargeOperations(d.Operations-1, now) // The admission has paid for the first operation.
	switch {
	case d.Pace == AtOnce || t.bytes == nil:
	case d.Operations == 1 || t.bytes.congestion(now) > 0:
		l.spendBytes(t, d.Bytes, now) // The request counts like single operations (see checkDemand).
	default:
		g.bytes.bucket = t.bytes
		g.bytes.setLeft(d.Bytes)
	}
	return g, nil
}

// chargeOperations spends the tokens for a few operations, and arranges installments for many. The caller holds the
// tenant's mutex.
func (g *Grant) chargeOperations(n int, now time.Time) {
	b := g.pass.tenant.operations
	switch {
	case b == nil:
	case b.affords(n, now):
		b.spend(n, now)
	case g.pace == AtOnce:
		g.operations.bucket = b
		g.operations.owe(n, now)
	default:
		g.operations.bucket = b
		g.operations.setLeft(n)
	}
}

// checkDemand rejects a request that takes too long at the tenant's rates, alone or beside earlier large requests.
func (l *Limiter) checkDemand(id string, d Demand, timeout time.Duration) error {
	t := l.tenant(id, l.now())
	t.mu.Lock()
	defer t.mu.Unlock()
	l.lookUp(t, id, l.now()) // Outdated limits would let too many operations pass.
	if d.Pace != Divisible {
		if err := t.checkDuration(d.Operations, timeout); err != nil {
			return err
		}
	}

	now := time.Now()
	if err := t.checkRoom(d.Operations-1, now); err != nil {
		return err
	}
	if d.Pace == AtOnce || t.bytes == nil {
		return nil
	}
	// The size of reads is unknown, so a request is small if as many single operations could run at once.
	small := d.Operations == 1 || (d.Operations <= minSlots && t.bytes.affords(d.Bytes, now))
	if wait := t.bytes.congestion(now); wait > 0 && !small {
		return t.bytesCongested(wait)
	}
	return nil
}

// bytesCongested returns the rejection of a large request that must wait for earlier ones. The caller holds t.mu.
func (t *tenant) bytesCongested(wait time.Duration) error {
	return reject(ErrRate, retryAfter(wait),
		"large requests use their share of the tenant's %d bytes of values per second", t.limits.BytesPerSecond)
}

// checkRoom rejects many operations while earlier large requests are unpaid. The caller holds t.mu.
func (t *tenant) checkRoom(operations int, now time.Time) error {
	if t.operations == nil || t.operations.affords(operations, now) {
		return nil
	}
	if wait := t.operations.congestion(now); wait > 0 {
		return reject(ErrRate, retryAfter(wait),
			"large requests use their share of the tenant's %d operations per second", t.limits.OperationsPerSecond)
	}
	return nil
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

// checkDuration rejects operations that take longer than the timeout at the tenant's rate. The caller holds t.mu.
func (t *tenant) checkDuration(operations int, timeout time.Duration) error {
	if t.operations == nil {
		return nil
	}
	if most := t.operations.rate * max(timeout, time.Second).Seconds(); float64(operations) > most {
		return reject(ErrTooLong, 0,
			"the request has %d operations, want at most %.0f, which take %v at the tenant's limit of %d per second",
			operations, most, max(timeout, time.Second), t.limits.OperationsPerSecond)
	}
	return nil
}

// Extend raises the number of operations of a transaction that has found more keys. Extend fails with a *Rejection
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
	now := time.Now()
	// The transaction's own loan must not get it rejected, because that would happen in every retry.
	if g.operations.bucket == nil {
		if err := t.checkRoom(operations-g.paid, now); err != nil {
			g.limiter.limited.Add(1)
			return err
		}
	}
	g.chargeOperations(operations-g.paid, now)
	g.paid = operations
	return nil
}

// Check fails with ErrTooLong where Admit would have refused a number of operations. Check charges nothing.
func (g *Grant) Check(id string, operations int) error {
	l := g.limiter
	t := l.tenant(id, l.now())
	t.mu.Lock()
	defer t.mu.Unlock()
	l.lookUp(t, id, l.now())
	err := t.checkDuration(operations, g.timeout)
	if err != nil {
		l.limited.Add(1)
	}
	return err
}

// Width returns how many operations may be in flight at once.
func (g *Grant) Width() int { return int(g.width) }

// Take charges the request's next operation, which writes a number of bytes, and returns 0. If the tenant's rates do
// not let the operation start yet, Take charges nothing, and returns when to ask again. Only a Divisible request gets
// an error, which is a *Rejection, and holds for all its remaining operations.
func (g *Grant) Take(bytes int) (wait time.Duration, err error) {
	if g.operations.bucket == nil && g.bytes.bucket == nil {
		return 0, nil
	}
	t := g.pass.tenant
	t.mu.Lock()
	defer t.mu.Unlock()

	now := time.Now()
	if wait := max(g.operations.wait(now), g.bytes.wait(now)); wait > 0 {
		if now.Add(wait).Before(g.lastStart) {
			return max(wait, time.Millisecond), nil
		}
		if g.pace == Divisible {
			g.limiter.limited.Add(1)
			return 0, reject(ErrRate, retryAfter(wait),
				"the tenant's limits do not let this part of the request start within %v", g.timeout)
		}
	}

	if g.started {
		g.operations.owe(1, now)
	}
	g.started = true
	g.oweBytes(bytes, now)
	return 0, nil
}

// Charge counts further bytes of an operation that Take has allowed. The next Take waits for them.
func (g *Grant) Charge(bytes int) {
	t := g.pass.tenant
	t.mu.Lock()
	defer t.mu.Unlock()
	if g.bytes.bucket == nil { // The request counts like single operations.
		g.limiter.spendBytes(t, bytes, time.Now())
		return
	}
	g.oweBytes(bytes, time.Now())
}

// oweBytes charges bytes that the client has sent, unless Admit has done so. The caller holds the tenant's mutex.
func (g *Grant) oweBytes(bytes int, now time.Time) {
	if g.bytes.bucket != nil {
		g.bytes.owe(bytes, now)
		g.limiter.charged.Add(uint64(bytes))
	}
}

// Fetched makes the request pay for a value that one of its reads has returned. Limiter.Charge does not know the
// request, and has taken these bytes from the share of the tenant's other requests. Fetched does not wait.
func (g *Grant) Fetched(bytes int) {
	if g.bytes.bucket == nil {
		return
	}
	t := g.pass.tenant
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	g.bytes.bucket.spend(-bytes, now)
	g.bytes.owe(bytes, now)
}

// creditLife is for how long Limiter.Charge accepts what Prepay has paid.
const creditLife = 5 * time.Second

// Prepay is like Fetched for bytes that Limiter.Charge is about to count.
func (g *Grant) Prepay(bytes int) {
	if g.bytes.bucket == nil {
		return
	}
	t := g.pass.tenant
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	g.bytes.owe(bytes, now)
	g.limiter.charged.Add(uint64(bytes))
	t.credit = credit{bytes: t.credit.left(now) + bytes, ends: now.Add(creditLife)}
}

// credit is what a tenant's large requests have paid in advance.
type credit struct {
	bytes int
	ends  time.Time
}

func (c *credit) left(now time.Time) int {
	if now.After(c.ends) {
		return 0
	}
	return c.bytes
}

// use pays for as many bytes as it can, and returns the rest.
func (c *credit) use(bytes int, now time.Time) int {
	paid := min(bytes, c.left(now))
	c.bytes -= paid
	return bytes - paid
}

// BeginDeletion is for a transaction that deletes a range. The size of the values is unknown until they have been
// charged, and must not put the tenant's other requests in debt. So EndDeletion moves that cost to the loan, and
// BeginDeletion fails with a *Rejection while the loan is too large.
func (g *Grant) BeginDeletion() error {
	t := g.pass.tenant
	if !t.rated.Load() {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.bytes == nil {
		return nil
	}
	if wait := t.bytes.congestion(time.Now()); wait > 0 {
		g.limiter.limited.Add(1)
		return t.bytesCongested(wait)
	}
	g.deletion = deletion{bucket: t.bytes, floor: min(t.bytes.tokens, t.bytes.cushion())}
	return nil
}

// EndDeletion restores the share of the tenant's other requests after BeginDeletion. The total cost stays the same.
func (g *Grant) EndDeletion() {
	b := g.deletion.bucket
	if b == nil {
		return
	}
	t := g.pass.tenant
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	b.refill(now)
	if missing := int(g.deletion.floor - b.tokens); missing > 0 {
		b.spend(-missing, now)
		b.owe(largeRequests, missing, now)
	}
}

// deletion is what Grant.BeginDeletion has found. The bucket is nil if the tenant has no limit of bytes per second.
type deletion struct {
	bucket *bucket
	floor  float64 // floor is how many tokens the deletion must leave in the bucket.
}

// UnpaidBytes returns by how many bytes the request is ahead of the tenant's rate.
func (g *Grant) UnpaidBytes() int {
	if g.bytes.bucket == nil {
		return 0
	}
	t := g.pass.tenant
	t.mu.Lock()
	defer t.mu.Unlock()
	return int(g.bytes.unpaid(time.Now()))
}

// Enter starts one operation of the admitted request. The caller must pass the result to Limiter.Leave.
func (g *Grant) Enter(deadline time.Time) Pass {
	l := g.limiter
	return Pass{tenant: g.pass.tenant, began: l.now(), due: int64(deadline.Sub(l.origin)), granted: true}
}

// errUntimed keeps the duration of a whole request out of the overload detection, which measures single operations.
var errUntimed = errors.New("not an operation")

// Release stops counting the request as in flight. Limiter.Leave must have been called for all of its operations.
// Operations that have not started cost nothing.
func (g *Grant) Release() {
	t := g.pass.tenant
	t.mu.Lock()
	g.operations.setLeft(0)
	g.bytes.setLeft(0)
	t.mu.Unlock()

	t.inFlight.Add(1 - g.width)
	g.limiter.inFlight.Add(1 - g.width)
	g.limiter.Leave(g.pass, 0, errUntimed)
}

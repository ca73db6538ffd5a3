package limit

import (
	"fmt"
	"math"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// MaxRequestDebt is by how many bytes an admitted request may overdraw the tenant's limit of bytes per second, before
// the request's further reads and updates fail.
const MaxRequestDebt = coord.MaxCollectedBytes

// Pace says how a request with several keys keeps to the tenant's rates.
type Pace int

const (
	// AtOnce is for a single operation or a transaction. It never waits, and its operations are paid for afterwards.
	AtOnce Pace = iota
	// Whole is for a request that calls Grant.Take before each operation, and must not be cut short. What is left
	// at the end of its timeout runs at once, and is paid for afterwards.
	Whole
	// Divisible is like Whole, but the operations that are left at the end of the timeout are rejected.
	Divisible
	// byPage is for a page, which waits for the rates between its rounds.
	byPage
)

// Demand is the total that a request with several keys asks of the tenant's limits.
type Demand struct {
	Operations int // Operations is the number of the request's operations, at least 1.
	Bytes      int // Bytes is the size of all data that the client sent, such as values and script arguments.
	Debt       int // Debt is by how many bytes the tenant's byte rate may be overdrawn without rejecting the request.
	Pace       Pace
}

// hasManyKeys reports whether the request is a transaction whose keys alone make it large. A further attempt is not,
// or the loan of the earlier ones would get it rejected.
func (d Demand) hasManyKeys() bool { return d.Pace == AtOnce && d.Operations > minSlots && d.Debt == 0 }

// Grant admits all operations of one request. In return, the request runs at most Width operations at once, and
// leaves a share of the tenant's rates to other requests (see bucket). A Grant is safe for concurrent use.
type Grant struct {
	*Meter  // Meter counts the whole request as in flight. Each operation gets a Part of it.
	demand  Demand
	width   int64
	timeout time.Duration
	// lastStart is when the request stops waiting for the rates, so that its response is in time.
	lastStart time.Time
	started   bool // started is set once Take has let an operation start. The tenant's mutex guards it.
}

// A request stops waiting for the rates a tenth of its timeout early, and at most maxMargin early.
const maxMargin = 500 * time.Millisecond

// maxWidth is how many operations of one request are in flight at most.
const maxWidth = 1024

// ErrTooLong rejects a request with more work than the tenant's rates permit in time. ErrTooLong wraps ErrRate.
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
	if d.Pace == AtOnce && !d.hasManyKeys() {
		charged = d.Bytes
	}
	m, err := l.enter(id, d.Bytes, charged, d.Debt, now.Add(timeout))
	if err != nil {
		return nil, err
	}

	m.operations = d.Operations
	m.pace = d.Pace
	m.loans = new(loans)
	m.untimed = true // Only the durations of its operations say something about overload.
	if d.Pace != AtOnce {
		m.allowedDebt += MaxRequestDebt // The values that some operations fetch must not stop the others.
		m.loans.operations.longest = math.MaxInt64
	}

	// The request takes at most half of the free capacity for concurrent operations, of the coordinator and the tenant.
	free := (l.window.allowed.Load() - l.inFlight.Load()) / 2
	g := &Grant{
		Meter: m, demand: d, timeout: timeout,
		lastStart: now.Add(timeout - min(timeout/10, maxMargin)),
		width:     max(min(int64(d.Operations), maxWidth, free), 1),
	}
	t := m.tenant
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
		g.loans.bytes.bucket = t.bytes
		g.loans.bytes.setLeft(d.Bytes)
	}
	return g, nil
}

// chargeOperations spends the tokens for a few operations, and arranges installments for many. The caller holds the
// tenant's mutex.
func (g *Grant) chargeOperations(n int, now time.Time) {
	b := g.tenant.operations
	switch {
	case b == nil:
	case b.affords(n, now):
		b.spend(n, now)
	default:
		g.loans.operations.bucket = b
		g.loans.operations.setLeft(n)
	}
	if g.pace == AtOnce {
		g.loans.operations.oweNext(n, now)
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
	if most := t.mostOperations(timeout); operations > most {
		return reject(ErrTooLong, 0,
			"the request has %d operations, want at most %d, which take %v at the tenant's limit of %d per second",
			operations, most, max(timeout, time.Second), t.limits.OperationsPerSecond)
	}
	return nil
}

// mostOperations is MostOperations for a caller that holds t.mu.
func (t *tenant) mostOperations(timeout time.Duration) int {
	if t.operations == nil {
		return math.MaxInt
	}
	return int(min(t.operations.rate*max(timeout, time.Second).Seconds(), math.MaxInt32))
}

// MostOperations returns how many operations Admit accepts in one request of a tenant.
func (l *Limiter) MostOperations(id string, timeout time.Duration) int {
	t := l.tenant(id, l.now())
	t.mu.Lock()
	defer t.mu.Unlock()
	l.lookUp(t, id, l.now())
	return t.mostOperations(timeout)
}

// Width returns how many operations may be in flight at once.
func (g *Grant) Width() int { return int(g.width) }

// Take charges the request's next operation, which writes a number of bytes, and returns 0. If the tenant's rates do
// not let the operation start yet, Take charges nothing, and returns when to ask again. Only a Divisible request gets
// an error, which is a *Rejection, and holds for all its remaining operations.
func (g *Grant) Take(bytes int) (wait time.Duration, err error) {
	t := g.tenant
	if t.isUnlimited() {
		return 0, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()

	now := time.Now()
	if wait := max(g.loans.operations.wait(now), g.loans.bytes.wait(now)); wait > 0 {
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
		g.loans.operations.oweNext(1, now)
	}
	g.started = true
	g.limiter.charged.Add(uint64(g.loans.bytes.oweNext(bytes, now)))
	return 0, nil
}

// AdmitValues is for a transaction that has its slot. If it has many keys or deletes a range, its values must not put
// the tenant's other requests in debt. So it borrows them, and fails with a *Rejection while the loan is too large.
// At the admission, any number of transactions would pass that check before the first has fetched a value.
func (g *Grant) AdmitValues(deletesRange bool) error {
	t := g.tenant
	manyKeys := g.demand.hasManyKeys()
	if t.isUnlimited() || (!manyKeys && !deletesRange) {
		return nil
	}
	g.lock()
	defer t.mu.Unlock()
	if t.bytes == nil {
		return nil
	}
	if wait := t.bytes.congestion(time.Now()); wait > 0 {
		g.limiter.limited.Add(1)
		return t.bytesCongested(wait)
	}

	g.loans.bytes.longest = math.MaxInt64
	if manyKeys {
		g.spend(coord.Work{Bytes: g.demand.Bytes})
	}
	return nil
}

// Release stops counting the request as in flight. All of its parts must have ended. Operations that have not started
// cost nothing.
func (g *Grant) Release() {
	t := g.tenant
	t.mu.Lock()
	g.loans.operations.setLeft(0)
	g.loans.bytes.setLeft(0)
	t.mu.Unlock()

	t.inFlight.Add(1 - g.width)
	g.limiter.inFlight.Add(1 - g.width)
	g.End(nil)
}

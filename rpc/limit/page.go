package limit

import (
	"context"
	"math"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

// NamesPerOperation is how many scanned names count as one operation in a tenant's rate.
const NamesPerOperation = coord.NamesPerOperation

// The cost of a scan is known only afterwards, so the size of a page and the number of pages at once together bound a
// tenant's debt.
const (
	// pageTime is for how long one page may use up the tenant's rates, unless that is less than the two minimums.
	pageTime     = time.Second / 2
	minPageNames = 4 * NamesPerOperation
	minPageBytes = 16 << 10
	// A tenant lists minScanSlots pages at once, and one more for each ratePerScanSlot operations per second.
	minScanSlots    = 4
	ratePerScanSlot = 200
)

// Page describes a request for a page of a listing or of a query.
type Page struct {
	Debt int // Debt is as in Demand.
	// Query is set for a query, and Continues for any page after the first. Either makes the page a large request.
	Query, Continues bool
}

// EnterPage is Enter for a page, and waits until the page may begin. The error is a *Rejection, or that of ctx.
func (l *Limiter) EnterPage(ctx context.Context, id string, p Page, deadline time.Time) (*Meter, error) {
	// A first page is usually small, and must not wait for the tenant's long queries.
	longestLoan := shortLoan
	if p.Continues {
		longestLoan = maxPromised // Each running query keeps one page in the loan, however well it paces itself.
		if err := l.AwaitEarlierPages(ctx, id, time.Now().Add(time.Until(deadline)/2)); err != nil {
			return nil, err
		}
	}

	m, err := l.enter(id, 0, 0, p.Debt, deadline)
	if err != nil {
		return nil, err
	}
	m.pace = byPage
	if p.Query || p.Continues {
		m.loans = newLoans(queriesAndWatches, longestLoan)
	}

	if err = m.AwaitSlot(); err == nil {
		err = m.awaitScanSlot()
	}
	if err != nil {
		m.End(err)
		return nil, err
	}
	return m, nil
}

// AwaitEarlierPages waits until a tenant has paid for its pages and watches so far, such as for the previous page.
// It fails with a *Rejection if that would last beyond a time.
func (l *Limiter) AwaitEarlierPages(ctx context.Context, id string, latest time.Time) error {
	m := l.Meter(id)
	t := m.tenant
	t.mu.Lock()
	m.loans = &loans{behindLoan(t.operations), behindLoan(t.bytes)}
	t.mu.Unlock()
	return m.awaitPayment(ctx, latest)
}

// behindLoan returns installments that are paid when a bucket's present loan is. The bucket may be nil.
func behindLoan(b *bucket) installments {
	if b == nil {
		return installments{}
	}
	return installments{bucket: b, borrower: queriesAndWatches, paidUpAt: b.owe(queriesAndWatches, 0, time.Now())}
}

// awaitPayment waits until the request's loans are paid, unless that would last beyond a time.
func (m *Meter) awaitPayment(ctx context.Context, latest time.Time) error {
	for {
		switch wait := m.Delay(coord.Work{Names: 1, Bytes: 1}); {
		case wait == 0:
			return nil
		case time.Now().Add(wait).After(latest):
			m.limiter.limited.Add(1)
			return reject(ErrRate, retryAfter(wait), "queries and watches use their share of the tenant's rates")
		case !backoff.Sleep(ctx, min(max(wait, time.Millisecond), time.Second)):
			return context.Cause(ctx)
		}
	}
}

// nextRound waits until a page has paid for its work so far. Its slots serve the tenant's other requests meanwhile,
// so a long count holds up nobody.
func (m *Meter) nextRound(ctx context.Context) error {
	m.untimed = true
	slots, scanSlots := m.slots, m.scanSlots
	m.freeSlots(nil)
	m.tenant.mu.Lock()
	if m.loans != nil {
		m.loans.allow(maxPromised) // A further round is like a page that continues a query.
	}
	m.tenant.mu.Unlock()
	if err := m.awaitPayment(ctx, m.limiter.origin.Add(time.Duration(m.due))); err != nil {
		return err
	}

	if slots != nil && !take(ctx, slots) {
		return context.Cause(ctx)
	}
	m.slots = slots
	if scanSlots != nil && !take(ctx, scanSlots) {
		return context.Cause(ctx)
	}
	m.scanSlots = scanSlots
	return nil
}

// Budget implements coord.Meter: it returns the work that the tenant's rates pay for in pageTime.
func (m *Meter) Budget() (budget coord.Work) {
	if m.tenant.isUnlimited() {
		return budget
	}
	m.lock()
	t := m.tenant
	defer t.mu.Unlock()
	if t.operations != nil {
		names := t.operations.rate * pageTime.Seconds() * NamesPerOperation
		budget.Names = max(int(min(names, math.MaxInt32)), minPageNames)
	}
	if t.bytes != nil {
		budget.Bytes = max(int(min(t.bytes.rate*pageTime.Seconds(), math.MaxInt32)), minPageBytes)
	}
	return budget
}

// awaitScanSlot blocks until an admitted page may scan. It fails with a *Rejection if the wait is too long, or if other
// pages have used up the tenant's rate meanwhile.
func (m *Meter) awaitScanSlot() error {
	t := m.tenant
	t.mu.Lock()
	slots := t.scanSlots
	perSecond := t.limits.OperationsPerSecond
	t.mu.Unlock()
	if slots == nil {
		return nil
	}

	if !m.takeSlot(slots) {
		return reject(ErrRate, defaultRetry, "the tenant's rate permits %d listings at once", cap(slots))
	}
	m.scanSlots = slots
	// A debt of less than one operation may be the rounding of this operation's own admission.
	if inDebt := t.delay(-1) > 0; inDebt {
		m.limiter.limited.Add(1)
		return reject(ErrRate, min(t.delay(1), maxRetry), "the tenant's limit is %d operations per second", perSecond)
	}
	return nil
}

// newScanSlots returns the semaphore of awaitScanSlot for a limit of operations per second, or nil for coord.NoLimit.
func (l *Limiter) newScanSlots(perSecond int64) chan struct{} {
	if perSecond == coord.NoLimit {
		return nil
	}
	return make(chan struct{}, minScanSlots+min(perSecond/ratePerScanSlot, int64(l.opts.MaxInFlight)))
}

// ChargedOperations returns how many operations a tenant's present rate has counted, or 0 if it has no rate.
func (l *Limiter) ChargedOperations(id string) int64 {
	t := l.tenant(id, l.now())
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.operations == nil {
		return 0
	}
	return t.operations.taken
}

// Delay returns how long it takes until a tenant's rate permits a number of operations at once, if nothing more is
// charged. Delay may wait for reloadWait, to notice that the limit has changed.
func (l *Limiter) Delay(id string, operations int) time.Duration {
	t := l.tenant(id, l.now())
	if t.delay(operations) == 0 {
		return 0
	}
	l.reload(t, id)
	return t.delay(operations)
}

func (t *tenant) delay(operations int) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.operations == nil {
		return 0
	}
	wait := t.operations.until(float64(operations), time.Now())
	if wait == 0 {
		return 0
	}
	return wait + time.Microsecond // A wait that is rounded down would end with a rejection.
}

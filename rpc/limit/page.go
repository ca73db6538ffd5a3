package limit

import (
	"context"
	"math"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

// minPageBytes is the least budget of a page, however low the tenant's byte rate is.
const minPageBytes = 16 << 10

// Page is the coord.PageAccount of one page of a query, and the context for its scans.
//
// A page that costs little pays like a single operation. A costly one takes a loan (see bucket), so a
// query of many pages leaves half of each rate to the tenant's small requests.
type Page struct {
	*DeferredScans
	pass   *Pass
	memory Reservation
	bytes  int // bytes is what the page has been charged, and has neither spent nor borrowed yet.
	loans  loans

	// AwaitedLoans is set by the caller if the page has passed Limiter.AwaitLoans.
	AwaitedLoans bool
}

// loans is what a request owes to both rates of a tenant. The tenant's mutex guards it.
type loans struct{ operations, bytes installments }

// BeginPage opens the account of a page for an admitted operation. The caller must call End.
func (l *Limiter) BeginPage(ctx context.Context, id string, pass *Pass) *Page {
	return &Page{DeferredScans: l.DeferScans(ctx, id), pass: pass, memory: Reservation{Account: l.AccountOf(*pass)}}
}

// BeginSearch implements coord.SearchPayer. A search pays like a page of a query, within the admission of its write.
func (l *Limiter) BeginSearch(ctx context.Context, id string, deadline time.Time) coord.SearchAccount {
	now := l.now()
	return l.BeginPage(ctx, id, &Pass{tenant: l.tenant(id, now), began: now, due: int64(deadline.Sub(l.origin))})
}

// Budget returns the work that the tenant's rates pay for in pageTime. Without a rate, its amount is zero.
func (p *Page) Budget() (budget coord.Work) {
	t := p.pass.tenant
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.operations != nil {
		budget.Names = pageNames(t.limits.OperationsPerSecond)
	}
	if t.bytes != nil {
		budget.Bytes = max(int(min(t.bytes.rate*pageTime.Seconds(), math.MaxInt32)), minPageBytes)
	}
	return budget
}

// Charge implements coord.PageAccount.
func (p *Page) Charge(w coord.Work) {
	p.names.Add(int64(w.Names))
	p.bytes += w.Bytes
}

// Reserve implements coord.PageAccount. The error is ErrNoMemory.
func (p *Page) Reserve(bytes int) error { return p.memory.Grow(bytes) }

// AwaitLoans waits until a tenant has paid for its queries and watches so far, such as for the previous page.
// It fails with a *Rejection instead if that would take over half of the time until a deadline.
func (l *Limiter) AwaitLoans(ctx context.Context, id string, deadline time.Time) error {
	t := l.tenant(id, l.now())
	t.mu.Lock()
	earlier := loans{behindLoan(t.operations), behindLoan(t.bytes)}
	t.mu.Unlock()
	return l.awaitPayment(ctx, t, &earlier, time.Now().Add(time.Until(deadline)/2))
}

// behindLoan returns installments that are paid when a bucket's present loan is. The bucket may be nil.
func behindLoan(b *bucket) installments {
	if b == nil {
		return installments{}
	}
	return installments{bucket: b, borrower: queriesAndWatches, paidUpAt: b.owe(queriesAndWatches, 0, time.Now())}
}

// Pace implements coord.PageAccount. The error is a *Rejection, or that of ctx.
func (p *Page) Pace(ctx context.Context, reads int) error {
	l := p.limiter
	t := p.pass.tenant
	deadline := l.origin.Add(time.Duration(p.pass.due))
	t.mu.Lock()
	err := t.checkDuration(reads, time.Until(deadline).Round(time.Second))
	t.mu.Unlock()
	if err != nil {
		l.limited.Add(1)
		return err
	}

	p.pass.paced = true
	p.pay(math.Inf(1))
	return l.awaitPayment(ctx, t, &p.loans, deadline)
}

// awaitPayment waits until some loans are paid, unless that would last beyond a time.
func (l *Limiter) awaitPayment(ctx context.Context, t *tenant, owed *loans, latest time.Time) error {
	for {
		t.mu.Lock()
		now := time.Now()
		wait := max(owed.operations.wait(now), owed.bytes.wait(now))
		t.mu.Unlock()

		switch {
		case wait == 0:
			return nil
		case now.Add(wait).After(latest):
			l.limited.Add(1)
			return reject(ErrRate, retryAfter(wait), "queries and watches use their share of the tenant's rates")
		case !backoff.Sleep(ctx, max(wait, time.Millisecond)):
			return context.Cause(ctx)
		}
	}
}

// End pays for the rest of the work, and frees the memory.
func (p *Page) End() {
	// First pages wait for no loan, and could make it grow without end. Beyond what the pages that run at once may
	// borrow, they put the tenant in debt, which rejects the next ones.
	maxLoan := minScanSlots * pageTime
	if p.AwaitedLoans {
		maxLoan = maxPromised // Each running query keeps one page in the loan, however well it paces itself.
	}
	p.pay(maxLoan.Seconds())
	p.memory.Release()
}

// pay takes what the page has been charged so far from the tenant's rates. It adds to no loan that exceeds a number of
// seconds at the full rate.
func (p *Page) pay(maxLoan float64) {
	l := p.limiter
	t := p.pass.tenant
	names := int(p.names.Swap(0))
	bytes := p.bytes
	p.bytes = 0
	if l.now() < t.free.Load() && !t.uncached.Load() {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	l.lookUp(t, p.tenant, l.now()) // The limits may have been unknown when the request was admitted.
	if t.operations != nil {
		p.loans.operations.spendOrBorrow(t.operations, t.operationsFor(names), maxLoan)
	}
	if t.bytes != nil {
		p.loans.bytes.spendOrBorrow(t.bytes, bytes, maxLoan)
		l.charged.Add(uint64(bytes))
	}
}

// spendOrBorrow takes n tokens of a bucket. It borrows them, unless they are few, or the bucket's loan exceeds maxLoan
// seconds at the full rate.
func (p *installments) spendOrBorrow(b *bucket, n int, maxLoan float64) {
	now := time.Now()
	if b.affords(n, now) || b.loans[queriesAndWatches].owed > maxLoan*b.rate {
		b.spend(n, now)
		return
	}
	p.bucket = b
	p.borrower = queriesAndWatches
	p.owe(n, now)
}

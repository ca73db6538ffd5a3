package limit

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// NamesPerOperation is how many scanned names count as one operation in a tenant's rate.
const NamesPerOperation = coord.NamesPerOperation

// A scan is charged afterwards, so the size of a page and the number of pages at once together bound a tenant's debt.
const (
	// pageTime is for how long one page may use up the tenant's rate,
	// unless it would then visit less than minPageNames.
	pageTime     = time.Second / 2
	minPageNames = 4 * NamesPerOperation
	// A tenant lists minScanSlots pages at once, and one more for each ratePerScanSlot operations per second.
	minScanSlots    = 4
	ratePerScanSlot = 200
)

// AwaitScanSlot blocks until an admitted operation may list a page, and returns how many names the page may visit,
// or 0 for any number. It fails with a *Rejection if the wait is too long, or if other pages have used up the tenant's
// rate meanwhile. After a success, the caller must call free, once the page has been charged.
func (l *Limiter) AwaitScanSlot(p *Pass) (names int, free func(), err error) {
	t := p.tenant
	t.mu.Lock()
	slots := t.scanSlots
	perSecond := t.limits.OperationsPerSecond
	t.mu.Unlock()
	if slots == nil {
		return 0, func() {}, nil
	}

	if !l.takeSlot(slots, p) {
		return 0, nil, reject(ErrRate, defaultRetry, "the tenant's rate permits %d listings at once", cap(slots))
	}
	// A debt of less than one operation may be the rounding of this operation's own admission.
	if inDebt := t.delay(-1) > 0; inDebt {
		<-slots
		l.limited.Add(1)
		retry := min(t.delay(1), maxRetry)
		return 0, nil, reject(ErrRate, retry, "the tenant's limit is %d operations per second", perSecond)
	}

	return pageNames(perSecond), func() { <-slots }, nil
}

// pageNames returns how many names one page may visit, at a limit of operations per second.
func pageNames(perSecond int64) int {
	affordable := min(float64(perSecond)*pageTime.Seconds()*NamesPerOperation, math.MaxInt32)
	return max(int(affordable), minPageNames)
}

// newScanSlots returns the semaphore of AwaitScanSlot for a limit of operations per second, or nil for coord.NoLimit.
func (l *Limiter) newScanSlots(perSecond int64) chan struct{} {
	if perSecond == coord.NoLimit {
		return nil
	}
	return make(chan struct{}, minScanSlots+min(perSecond/ratePerScanSlot, int64(l.opts.MaxInFlight)))
}

// ChargeScan counts names that a scan has visited against a tenant's operations per second, even if that overdraws the
// limit. ctx is the context of the scan (see DeferScans). ChargeScan does not wait.
func (l *Limiter) ChargeScan(ctx context.Context, id string, names int) {
	if deferred, ok := ctx.Value(deferredNames{}).(*DeferredScans); ok {
		deferred.names.Add(int64(names))
		return
	}
	l.chargeNames(id, names)
}

// deferredNames is the context key of a *DeferredScans.
type deferredNames struct{}

// DeferredScans is a context whose scans are charged only by the call of Charge.
type DeferredScans struct {
	context.Context
	limiter *Limiter
	tenant  string
	names   atomic.Int64
}

// DeferScans is for a request that runs further operations after a scan: its own scan would have them rejected,
// in every retry.
func (l *Limiter) DeferScans(ctx context.Context, id string) *DeferredScans {
	return &DeferredScans{Context: ctx, limiter: l, tenant: id}
}

// Value implements context.Context.
func (d *DeferredScans) Value(key any) any {
	if key == (deferredNames{}) {
		return d
	}
	return d.Context.Value(key)
}

// Charge charges the names that the scans have visited. The request calls Charge once, at its end.
func (d *DeferredScans) Charge() { d.limiter.chargeNames(d.tenant, int(d.names.Load())) }

func (l *Limiter) chargeNames(id string, names int) {
	if names == 0 {
		return // A refused request must create no state for the tenant that it names.
	}
	now := l.now()
	t := l.tenant(id, now)
	if now < t.free.Load() && !t.uncached.Load() {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	l.lookUp(t, id, now) // The limits may have been unknown when the request was admitted.
	if t.operations == nil {
		return
	}
	t.used.Store(now)
	t.operations.spend(t.operationsFor(names), time.Now())
}

// operationsFor converts scanned names to operations. The remainder is carried over, or many short scans would be free.
// The caller holds t.mu.
func (t *tenant) operationsFor(names int) int {
	t.names += names
	operations := t.names / NamesPerOperation
	t.names %= NamesPerOperation
	return operations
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

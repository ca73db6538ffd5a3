package limit

import (
	"errors"
	"math"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// The size of a stored value is known only once the value has been fetched, so the limit of bytes per second is charged
// afterwards, and can be overdrawn. To bound the overdraft, a tenant with that limit may run minSlots operations of
// unknown size at once, and one more for each 64 KiB (Large) per second. A further operation waits at most maxSlotWait.
const (
	minSlots    = 8
	maxSlotWait = time.Second
)

// Charge counts bytes against a tenant's limit of bytes per second, even if the limit is overdrawn.
// Charge does not wait.
func (l *Limiter) Charge(id string, bytes int) {
	now := l.now()
	if t := l.tenant(id, now); t.rated.Load() || t.uncached.Load() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.uncached.Load() {
			// The tenant's limits were unknown when the request was admitted, but may be cached by now.
			l.lookUp(t, id, now)
		}
		at := time.Now()
		l.spendBytes(t, t.credit.use(bytes, at), at)
	}
}

// HasByteRate reports whether Charge would count a tenant's bytes. HasByteRate does not wait.
func (l *Limiter) HasByteRate(id string) bool {
	now := l.now()
	t := l.tenant(id, now)
	if t.uncached.Load() {
		t.mu.Lock()
		defer t.mu.Unlock()
		l.lookUp(t, id, now)
	}
	return t.rated.Load()
}

// SpareBytes returns how many bytes a tenant can spend now without using the share that its small requests count on.
func (l *Limiter) SpareBytes(id string) int {
	t := l.tenant(id, l.now())
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.bytes == nil {
		return math.MaxInt
	}
	t.bytes.refill(time.Now())
	return int(max(t.bytes.tokens-t.bytes.cushion(), 0))
}

// CheckByteRate fails with a *Rejection if a tenant has overdrawn its limit of bytes per second. It is for work that
// does not pass through Enter. CheckByteRate charges nothing, and may wait briefly to reload the tenant's limits.
func (l *Limiter) CheckByteRate(id string) error {
	l.Refresh(id)
	t := l.tenant(id, l.now())
	t.mu.Lock()
	defer t.mu.Unlock()
	err := t.checkBytes(0, time.Now())
	if err != nil {
		l.limited.Add(1)
	}
	return err
}

// Charged returns how many bytes have been counted against all tenants' limits of bytes per second.
func (l *Limiter) Charged() uint64 { return l.charged.Load() }

// spendBytes counts bytes against the tenant's limit of bytes per second, if any. The caller holds t.mu.
func (l *Limiter) spendBytes(t *tenant, bytes int, now time.Time) {
	if t.bytes != nil && bytes > 0 {
		t.bytes.spend(bytes, now)
		l.charged.Add(uint64(bytes))
	}
}

// debt returns how long it takes until the tenant's limit of bytes per second is overdrawn by no more than the
// argument allowed. The caller holds t.mu.
func (t *tenant) debt(allowed int64, now time.Time) time.Duration {
	if t.bytes == nil {
		return 0
	}
	return t.bytes.until(float64(1-allowed), now)
}

// checkBytes rejects a tenant that has overdrawn its limit of bytes per second by more than the argument allowed.
// The caller holds t.mu.
func (t *tenant) checkBytes(allowed int64, now time.Time) error {
	if wait := t.debt(allowed, now); wait > 0 {
		return reject(ErrRate, retryAfter(wait),
			"the tenant's limit is %d bytes of values per second", t.limits.BytesPerSecond)
	}
	return nil
}

// AwaitSlot limits how many operations of a tenant with a limit of bytes per second fetch values at once, and blocks
// until this operation may. AwaitSlot fails with a *Rejection if the wait is too long, or if the limit is then
// overdrawn by more than the argument allowed plus one second's worth.
// The caller must call Leave after a rejection too.
func (l *Limiter) AwaitSlot(p *Pass, allowed int) (err error) {
	t := p.tenant
	if !t.rated.Load() {
		return nil
	}
	t.mu.Lock()
	slots := t.slots
	t.mu.Unlock()
	if !l.takeSlot(slots, p) {
		return reject(ErrRate, defaultRetry, "the tenant's byte rate permits %d reads and updates at once", cap(slots))
	}
	p.slots = slots
	t.mu.Lock()
	defer t.mu.Unlock()
	if err = t.checkBytes(int64(allowed)+t.limits.BytesPerSecond, time.Now()); err != nil {
		l.limited.Add(1)
	}
	return err
}

// takeSlot acquires a semaphore for an operation. If that takes too long, it counts a rejection and reports false.
func (l *Limiter) takeSlot(slots chan struct{}, p *Pass) bool {
	select {
	case slots <- struct{}{}:
		return true
	default: // Only an operation that has to wait needs a timer.
	}
	select {
	case slots <- struct{}{}:
		return true
	case <-time.After(min(maxSlotWait, time.Duration(p.due-l.now()))):
		l.limited.Add(1)
		return false
	}
}

// abandonedWait is how long an operation keeps its slot after a cancellation or a timeout. The value may still be on
// the way, and is charged only on arrival.
const abandonedWait = 250 * time.Millisecond

// freeSlot undoes AwaitSlot for an operation that has ended with the given failure, or with nil.
func freeSlot(slots chan struct{}, failure error) {
	if errors.Is(failure, coord.ErrDeadlineExceeded) {
		time.AfterFunc(abandonedWait, func() { <-slots })
	} else {
		<-slots
	}
}

package limit

import (
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord/backoff"
)

// The size of a stored value is known only once the value has been fetched, so the limit of bytes per second is charged
// afterwards, and can be overdrawn. To bound the overdraft, a tenant with that limit may run minSlots operations of
// unknown size at once, and one more for each 64 KiB (Large) per second. A further operation waits at most maxSlotWait.
const (
	minSlots    = 8
	maxSlotWait = time.Second
)

// Charge counts bytes against a tenant's limit of bytes per second, even if the limit is overdrawn. Charge does not wait.
func (l *Limiter) Charge(id string, bytes int) {
	now := l.now()
	if t := l.tenant(id, now); t.rated.Load() || t.uncached.Load() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.uncached.Load() { // The tenant's limits were unknown when the request was admitted, but may be cached by now.
			l.lookUp(t, id, now)
		}
		l.spendBytes(t, bytes, time.Now())
	}
}

// Prepay counts bytes against a tenant's limit of bytes per second, for a request that does not call Enter.
// Prepay fails with a *Rejection if the limit is already overdrawn.
func (l *Limiter) Prepay(id string, bytes int) error {
	l.Refresh(id)
	t := l.tenant(id, l.now())
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.checkBytes(0, time.Now()); err != nil {
		l.limited.Add(1)
		return err
	}
	l.spendBytes(t, bytes, time.Now())
	return nil
}

// Charged returns how many bytes have been counted against all tenants' limits of bytes per second.
func (l *Limiter) Charged() uint64 { return l.charged.Load() }

// spendBytes counts bytes against the tenant's limit of bytes per second, if any. The caller holds t.mu.
func (l *Limiter) spendBytes(t *tenant, bytes int, now time.Time) {
	if t.bytes != nil && bytes > 0 {
		spend(t.bytes, bytes, now)
		l.charged.Add(uint64(bytes))
	}
}

// debt returns how long it takes until the tenant's limit of bytes per second is overdrawn by no more than the
// argument allowed. The caller holds t.mu.
func (t *tenant) debt(allowed int64, now time.Time) time.Duration {
	if t.bytes == nil {
		return 0
	}
	seconds := (1 - t.bytes.TokensAt(now) - float64(allowed)) / float64(t.bytes.Limit())
	return time.Duration(min(max(seconds, 0), maxDebt.Seconds()) * float64(time.Second))
}

// maxDebt caps the computed wait of a tenant that has overdrawn its rate limit, so that the duration cannot overflow.
const maxDebt = 365 * 24 * time.Hour

// checkBytes rejects a tenant that has overdrawn its limit of bytes per second by more than the argument allowed.
// The caller holds t.mu.
func (t *tenant) checkBytes(allowed int64, now time.Time) error {
	if wait := t.debt(allowed, now); wait > 0 {
		text := fmt.Sprintf("%v: the tenant's limit is %d bytes of values per second", ErrRate, t.limits.BytesPerSecond)
		return &Rejection{ErrRate, text, min(max(wait, time.Millisecond), maxRetry)}
	}
	return nil
}

// Repay waits until the tenant's limit of bytes per second has made up for the present overdraft, or until ctx ends.
// A stream calls Repay between two messages. Later overdrafts do not prolong the wait, so the stream cannot starve.
func (l *Limiter) Repay(ctx context.Context, id string) {
	now := l.now()
	t := l.tenant(id, now)
	t.mu.Lock()
	if now-t.lookedUp > int64(refresh) {
		l.lookUp(t, id, now)
	}
	wait := t.debt(0, time.Now())
	t.mu.Unlock()
	if wait > 0 {
		backoff.Sleep(ctx, wait)
	}
}

// AwaitSlot limits how many operations of a tenant with a limit of bytes per second fetch values at once, and blocks
// until this operation may. AwaitSlot fails with a *Rejection if the wait is too long, or if the limit is then overdrawn
// by more than the argument allowed plus one second's worth. The caller must call Leave after a rejection too.
func (l *Limiter) AwaitSlot(p *Pass, allowed int) (err error) {
	t := p.tenant
	if !t.rated.Load() {
		return nil
	}
	t.mu.Lock()
	slots := t.slots
	t.mu.Unlock()
	select {
	case slots <- struct{}{}:
	default:
		select {
		case slots <- struct{}{}:
		case <-time.After(min(maxSlotWait, time.Duration(p.due-l.now()))):
			l.limited.Add(1)
			return &Rejection{ErrRate, fmt.Sprintf("%v: the tenant's byte rate permits %d reads and updates at once", ErrRate, cap(slots)), defaultRetry}
		}
	}
	p.slots = slots
	t.mu.Lock()
	defer t.mu.Unlock()
	if err = t.checkBytes(int64(allowed)+t.limits.BytesPerSecond, time.Now()); err != nil {
		l.limited.Add(1)
	}
	return err
}

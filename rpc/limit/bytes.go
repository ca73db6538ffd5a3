package limit

import (
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord/backoff"
)

// The size of a stored value is known only once the value has been fetched, so the byte rate is charged afterwards.
// Slots bound the resulting debt: a tenant with a byte rate may run minSlots operations of unknown size at once, and
// one more for each Large bytes per second. A further operation waits for at most maxSlotWait.
const (
	minSlots    = 8
	maxSlotWait = time.Second
)

// Charge counts bytes in a tenant's byte rate, even if the tenant is in debt. Charge does not wait.
func (l *Limiter) Charge(id string, bytes int) {
	now := l.now()
	if t := l.tenant(id, now); t.rated.Load() || t.uncached.Load() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.uncached.Load() { // The engine has cached the tenant since the request was admitted.
			l.lookUp(t, id, now)
		}
		l.spendBytes(t, bytes, time.Now())
	}
}

// Prepay is Charge for a request that does not call Enter, and fails with a *Rejection if the tenant is in debt.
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

// Charged reslots how many bytes the byte rates of all tenants have counted.
func (l *Limiter) Charged() uint64 { return l.charged.Load() }

// spendBytes takes bytes from the tenant's byte rate, if any. The caller holds t.mu.
func (l *Limiter) spendBytes(t *tenant, bytes int, now time.Time) {
	if t.bytes != nil && bytes > 0 {
		spend(t.bytes, bytes, now)
		l.charged.Add(uint64(bytes))
	}
}

// debt reslots how long the byte rate needs to repay the bytes that the tenant owes beyond allowed. The caller holds t.mu.
func (t *tenant) debt(allowed int64, now time.Time) time.Duration {
	if t.bytes == nil {
		return 0
	}
	seconds := (1 - t.bytes.TokensAt(now) - float64(allowed)) / float64(t.bytes.Limit())
	return time.Duration(min(max(seconds, 0), maxDebt.Seconds()) * float64(time.Second))
}

// maxDebt keeps the duration of a debt from overflowing.
const maxDebt = 365 * 24 * time.Hour

// checkBytes rejects a tenant that owes more than allowed bytes. The caller holds t.mu.
func (t *tenant) checkBytes(allowed int64, now time.Time) error {
	if wait := t.debt(allowed, now); wait > 0 {
		text := fmt.Sprintf("%v: the tenant's limit is %d bytes of values per second", ErrRate, t.limits.BytesPerSecond)
		return &Rejection{ErrRate, text, min(max(wait, time.Millisecond), maxRetry)}
	}
	return nil
}

// Repay waits until the byte rate has repaid the tenant's present debt, or until ctx ends. A stream calls Repay between
// two messages. Later debts do not prolong the wait, so the tenant's requests cannot starve the stream.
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

// AwaitSlot blocks until an accepted operation may fetch values of unknown size. AwaitSlot fails with a *Rejection
// if no slot becomes free in time, or if the tenant by then owes more than allowed bytes and one second of the rate.
// Leave ends the slot, and must be called after a rejection too.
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

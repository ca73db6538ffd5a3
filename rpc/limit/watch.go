package limit

import "time"

// The watches of a tenant pay the byte rate by a loan (see bucket). They share one debt, so that a client
// cannot escape it with a new watch.
const (
	// A watch reads ahead at most 1/readAheadShare of a second's bytes, and of the tenant's free memory. Reading and
	// delivering them then keeps the debt below maxWatchDebt.
	readAheadShare = 8
	// maxWatchDebt is the debt beyond which a tenant can start no further watch.
	maxWatchDebt = time.Second / 2
)

// ChargeWatch counts bytes that a watch has read or delivered against a tenant's limit of bytes per second. It never
// puts the tenant's small requests in debt, and does not wait.
func (l *Limiter) ChargeWatch(id string, bytes int) {
	now := l.now()
	t := l.tenant(id, now)
	if bytes == 0 || now < t.free.Load() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	b := l.byteBucket(t, id, now)
	if b == nil {
		return
	}
	l.charged.Add(uint64(bytes))

	// Spare tokens come first, or a watch of a few small values would wait for the whole loan of the tenant's queries.
	at := time.Now()
	b.refill(at)
	if b.tokens-float64(bytes) >= b.cushion()/2 {
		b.spend(bytes, at)
		return
	}
	b.watchesPaidUpAt = b.owe(queriesAndWatches, bytes, at)
}

// WatchRoom returns how many bytes a watch of a tenant may read ahead, and whether it must first wait for WatchDebt.
// WatchRoom does not wait.
func (l *Limiter) WatchRoom(id string) (bytes int, inDebt bool) {
	now := l.now()
	t := l.tenant(id, now)
	freeMemory := l.opts.MaxBytes/2 - l.waiting.Load() - t.waiting.Load()
	bytes = int(max(freeMemory/readAheadShare, Large)) // Small values go on at full speed when memory is short.
	if now < t.free.Load() {
		return bytes, false
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	b := l.byteBucket(t, id, now)
	if b == nil {
		return bytes, false
	}
	return int(min(float64(bytes), b.rate/readAheadShare)), b.watchDebt() > 0
}

// WatchDebt returns for how long at least the watches of a tenant must pause. It may wait briefly to reload the
// tenant's limits.
func (l *Limiter) WatchDebt(id string) time.Duration {
	t := l.tenant(id, l.now())
	if t.rated.Load() {
		l.reload(t, id)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.bytes.watchDebt()
}

// AdmitWatch fails with a *Rejection if a tenant has overdrawn its limit of bytes per second, or if a new watch would
// begin with a long pause. The client could not tell that pause from a broken connection.
func (l *Limiter) AdmitWatch(id string) error {
	if err := l.CheckByteRate(id); err != nil {
		return err
	}
	debt := l.WatchDebt(id)
	if debt <= maxWatchDebt {
		return nil
	}
	l.limited.Add(1)
	return reject(ErrRate, retryAfter(debt), "watches use their share of the tenant's bytes of values per second")
}

// byteBucket returns the bucket of a tenant's present byte rate, or nil. A watched tenant may have no requests at this
// coordinator, so nothing else would look its limits up. The caller holds t.mu.
func (l *Limiter) byteBucket(t *tenant, id string, now int64) *bucket {
	if t.uncached.Load() || now-t.lookedUp > int64(refresh) {
		l.lookUp(t, id, now)
	}
	return t.bytes
}

// watchDebt returns for how long at least the watches must pause, or 0. A nil bucket has no debt.
func (b *bucket) watchDebt() time.Duration {
	if b == nil {
		return 0
	}
	watches := installments{bucket: b, borrower: queriesAndWatches, paidUpAt: b.watchesPaidUpAt}
	return watches.wait(time.Now())
}

package limit

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// While tenants with a quota write, the limiter asks the storage nodes for the stored sizes every quotaInterval.
// The interval shrinks to quotaSoon if a writing tenant is nearly full or has not been measured.
const (
	quotaInterval = 5 * time.Second
	quotaSoon     = 250 * time.Millisecond
	quotaTimeout  = 2 * time.Second
)

// Between two measurements, one coordinator may exceed a quota by 1/quotaSlack. The limiter counts every written byte
// as growth, so without slack a tenant that often replaces values could not use the whole quota.
const quotaSlack = 10

// quota tracks how many bytes a tenant stores.
type quota struct {
	known   bool
	stored  int64 // stored is the result of the last measurement.
	written int64 // written is what this coordinator has admitted since the last measurement.
}

// check rejects a write that does not fit.
func (q *quota) check(most, stores int64) error {
	if q.stored+stores <= most && q.stored+q.written+stores <= most+most/quotaSlack {
		return nil
	}
	return &Rejection{Kind: ErrQuota, Text: fmt.Sprintf("%v: the tenant may store %d bytes and stores about %d; delete keys or raise the limit", ErrQuota, most, q.stored+q.written)}
}

// Store charges the quota with bytes that Enter has not counted, or fails with a *Rejection. Store does not wait.
func (l *Limiter) Store(id string, bytes int) error {
	now := l.now()
	t := l.tenant(id, now)
	if bytes == 0 || now < t.free.Load() {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if now-t.lookedUp > int64(refresh) {
		l.lookUp(t, id, now)
	}
	if t.limits.StoredBytes == coord.NoLimit {
		return nil
	}
	t.used.Store(now)
	l.measureSoon(t, now)
	if err := t.quota.check(t.limits.StoredBytes, int64(bytes)); err != nil {
		l.limited.Add(1)
		return err
	}
	t.quota.written += int64(bytes)
	return nil
}

// Refresh reloads a tenant's limits, and may wait briefly. A request that calls Store without Enter calls Refresh first.
func (l *Limiter) Refresh(id string) { l.reload(l.tenant(id, l.now()), id) }

// measured records a measurement. The argument before is q.written at the start of the measurement.
func (q *quota) measured(stored, before int64, above bool) {
	if above && q.known {
		stored = min(stored, q.stored+before)
	}
	q.stored, q.written, q.known = stored, q.written-before, true
}

// measureSoon starts a measurement in the background when due. The caller holds t.mu.
func (l *Limiter) measureSoon(t *tenant, now int64) {
	interval := quotaInterval
	if most := t.limits.StoredBytes; !t.quota.known || t.quota.stored+t.quota.written > most-most/quotaSlack {
		interval = quotaSoon
	}
	if now-l.measured.Load() < int64(interval) || !l.measuring.CompareAndSwap(false, true) {
		return
	}
	l.measured.Store(now)
	go func() {
		defer l.measuring.Store(false)
		l.measure()
	}()
}

// measure asks for the sizes of all tenants with a quota.
func (l *Limiter) measure() {
	ctx, cancel := context.WithTimeout(context.Background(), quotaTimeout)
	defer cancel()
	var ids []string
	var tenants []*tenant
	l.tenants.Range(func(id, value any) bool {
		t := value.(*tenant)
		t.mu.Lock()
		limited := t.limits.StoredBytes != coord.NoLimit
		t.mu.Unlock()
		if limited {
			ids, tenants = append(ids, id.(string)), append(tenants, t)
		}
		return true
	})
	for len(ids) > 0 {
		n := min(len(ids), coord.MaxSizes)
		before := make([]int64, n)
		for i, t := range tenants[:n] {
			t.mu.Lock()
			before[i] = t.quota.written
			t.mu.Unlock()
		}
		sizes, err := l.opts.Stored(ctx, ids[:n])
		if err != nil {
			return // The limiter keeps estimating from the last sizes and the writes.
		}
		for i, t := range tenants[:n] {
			if sizes.Bytes[i] >= 0 {
				t.mu.Lock()
				t.quota.measured(sizes.Bytes[i], before[i], sizes.Above)
				t.mu.Unlock()
			}
		}
		ids, tenants = ids[n:], tenants[n:]
	}
}

// QuotaUse compares a tenant's stored size with the quota.
type QuotaUse struct {
	Tenant        string
	Stored, Limit int64 // Both sizes are in bytes.
}

// Quotas returns the n fullest of the tenants with a quota that have written lately, fullest first.
func (l *Limiter) Quotas(n int) []QuotaUse {
	var all []QuotaUse
	l.tenants.Range(func(id, value any) bool {
		t := value.(*tenant)
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.quota.known && t.limits.StoredBytes != coord.NoLimit {
			all = append(all, QuotaUse{id.(string), t.quota.stored, t.limits.StoredBytes})
		}
		return true
	})
	slices.SortFunc(all, func(a, b QuotaUse) int {
		return cmp.Or(cmp.Compare(float64(b.Stored)/float64(b.Limit), float64(a.Stored)/float64(a.Limit)), cmp.Compare(a.Tenant, b.Tenant))
	})
	return all[:min(n, len(all))]
}

package limit

import "github.com/pairdb/coordinator/coord"

// Update puts a tenant's changed limits in force, without waiting for a request. With isNew, the id belongs to another
// tenant than before, who inherits neither debts nor stored sizes. Update does not wait.
func (l *Limiter) Update(id string, own coord.TenantLimits, isNew bool) {
	found, ok := l.tenants.Load(id)
	if !ok {
		return // The tenant's first request reads the limits.
	}
	t := found.(*tenant)
	t.mu.Lock()
	defer t.mu.Unlock()

	// Writes without a quota are not counted, so the sizes from the time of an earlier quota are worthless.
	if isNew || t.limits.StoredBytes == coord.NoLimit {
		t.quota.forgetSizes()
	}
	if isNew {
		t.operations = newBucket(t.limits.OperationsPerSecond)
		t.bytes = newBucket(t.limits.BytesPerSecond)
		t.renewals = nil
	}

	now := l.now()
	t.own = own
	l.lookUp(t, id, now)
	if t.hasQuota.Load() {
		l.measureSoon(t, now)
	}
}

// Remove drops the state of a deleted tenant. Operations in flight stay admitted.
func (l *Limiter) Remove(id string) {
	if _, found := l.tenants.LoadAndDelete(id); found {
		l.count.Add(-1)
	}
}

// forgetSizes makes the stored sizes unknown. The total in admitted stays, because running size queries refer to it.
func (q *quota) forgetSizes() {
	q.known = false
	q.stored = Need{}
	q.covered = q.admitted
	q.refused = Need{}
	q.freshUntil = 0
}

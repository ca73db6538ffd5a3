package catalog

import "github.com/pairdb/coordinator/coord"

// Observe passes every later change of a tenant's record to observer, in order, until stop is called. The record before
// is zero for an id that was not remembered. Reader.Follow finds the changes of other coordinators, so no request is
// needed. One change may stand for several, such as a deletion and a new tenant with the same id.
// The observer must not wait, and must not call the Catalog or stop.
func (c *Catalog) Observe(observer func(before, after coord.TenantRecord)) (stop func()) {
	m := &c.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	registered := m.observers.PushBack(observer)
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.observers.Remove(registered)
	}
}

// notifyObservers reports a changed record, unless the record is a revocation. The caller holds m.mu.
func (m *memory) notifyObservers(before, after coord.TenantRecord) {
	if _, revocation := after.Revocation(); revocation {
		return
	}
	for e := m.observers.Front(); e != nil; e = e.Next() {
		e.Value.(func(before, after coord.TenantRecord))(before, after)
	}
}

// KnownRecord returns the remembered record of a tenant id, or the zero record, without I/O.
func (c *Catalog) KnownRecord(id string) coord.TenantRecord {
	record, _ := c.memory.tenant(id)
	return record
}

// Audited reports whether the remembered record of a tenant has Audit set. It takes no lock, because every write asks.
func (c *Catalog) Audited(id string) bool {
	_, audited := c.memory.audited.Load(id)
	return audited
}

// noteAudit updates the result of Catalog.Audited. The caller holds m.mu.
func (m *memory) noteAudit(r coord.TenantRecord) {
	if r.Audit && !r.Deleted {
		m.audited.Store(r.ID, nil)
	} else {
		m.audited.Delete(r.ID)
	}
}

package catalog

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
)

const (
	confirmTimeout = time.Second      // confirmTimeout limits how long Confirmed waits for its comparison.
	confirmPause   = 10 * time.Second // confirmPause is how long Confirmed starts no comparison after a failure.
)

// confirmation is the last comparison that has covered all tenants, and has reached a majority of the nodes.
type confirmation struct {
	epoch uint64
	at    time.Time
}

// Confirmed returns a tenant's record from memory, for work that visits all tenants. The store has had the record,
// and a majority of the nodes too. The record is as of the returned epoch, which is at least atLeast, and is no more
// outdated than maxAge. If memory is older, one comparison updates it for all tenants and callers.
// If ok is false, the caller must look the tenant up.
func (c *Catalog) Confirmed(
	ctx context.Context, id string, atLeast uint64, maxAge time.Duration,
) (r coord.TenantRecord, epoch uint64, ok bool) {
	usable := func() bool {
		var last confirmation
		r, last, ok = c.memory.confirmedRecord(id)
		epoch = last.epoch
		ok = ok && epoch >= atLeast && time.Since(last.at) < maxAge
		return ok
	}
	if usable() || r.ID == "" || c.outage.Load() {
		return r, epoch, ok
	}

	select {
	case c.confirming <- struct{}{}:
		defer func() { <-c.confirming }()
	case <-ctx.Done():
		return r, epoch, false
	}
	if usable() || time.Since(c.confirmFailed) < confirmPause {
		return r, epoch, ok
	}

	bounded, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	_, _ = c.compareChanges(bounded, brief) // Memory shows the result, and the caller's lookup meets the same error.
	if !usable() && ctx.Err() == nil {
		c.confirmFailed = time.Now()
	}
	return r, epoch, ok
}

func (m *memory) confirmedRecord(id string) (r coord.TenantRecord, last confirmation, replicated bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.seen.tenants[id], m.confirmed, m.replicated[id]
}

package kv

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/term"
)

// obeysFreeze reports whether an update is a client's write. A transaction has one cluster.Permit for all its steps.
// The internal keys are leases, records and stored scripts.
func obeysFreeze(r *protocol.UpdateRequest) bool {
	return !r.Request.Locking && !r.Request.IgnoresFreeze && !coord.IsInternalKey(r.Request.Key)
}

// refuseCovered returns coord.ErrBecameUnique if only transactions may write a key. Package write has let the write
// pass, but before it had its cluster.Permit, and so perhaps by outdated definitions.
func (x *Executor) refuseCovered(tenant, key, idempotencyKey string, stamp coord.Stamp) error {
	t := &x.cluster.View().Topology
	if term.HasUniqueIndex(t.Indexes, tenant, key) {
		return coord.ErrBecameUnique
	}
	// The key has lost a unique index, under which an earlier attempt may have left a receipt.
	if idempotencyKey != "" && t.UniqueChanges.Age(tenant, key, stamp, x.cluster.Clock.Wall) == coord.ChangeRecent {
		return coord.ErrBecameUnique
	}
	return nil
}

// refuseUndone returns coord.ErrUndone if an undo is taking back the writes from the time of a named version. The key
// may still hold that version, and so would acknowledge a retry.
func (x *Executor) refuseUndone(tenant *coord.Tenant, named coord.NamedVersion) error {
	if named.Exists() && tenant.Undone.Covers(time.Unix(0, named.Timestamp), x.cluster.Clock.Wall()) {
		return coord.ErrUndone
	}
	return nil
}

// refusalOf returns why an update may not change its key, or nil.
func (x *Executor) refusalOf(r *protocol.UpdateRequest, p *cluster.Permit) error {
	switch {
	case r.Request.Locking:
		return nil
	case p.Refusal != nil && obeysFreeze(r):
		return p.Refusal
	}
	return x.refuseCovered(r.Request.Tenant, r.Request.Key, r.Request.IdempotencyKey, r.Request.Stamp)
}

// applyRefusal keeps a request from changing a key, unless refusal is nil. The request must end if the result is an
// error, and otherwise runs.
func applyRefusal(r *protocol.UpdateRequest, refusal error) error {
	switch {
	case refusal == nil:
	case r.Request.IdempotencyKey != "":
		r.Refusal = refusal // Only the record can tell whether the request is a retry.
	case r.Request.MayOnlyRead:
		r.Request.Update = withoutChange(r.Request.Update, refusal)
	default:
		return refusal
	}
	return nil
}

// withoutChange returns a function that responds with a refusal where update would change the key.
func withoutChange(update coord.UpdateFunc, refusal error) coord.UpdateFunc {
	return func(found coord.State, now time.Time) (coord.Mutation, any) {
		change, response := update(found, now)
		if change.Kind != coord.MutationNone {
			return coord.Mutation{}, coord.Failed(coord.NotApplied, refusal)
		}
		return change, response
	}
}

// endWithin shortens a new operation that has started after its lease, for example because the process was paused.
func (o *operation) endWithin(p *cluster.Permit) {
	if p.LeaseEnd != 0 && p.LeaseEnd < o.started {
		o.deadline = p.LeaseEnd.Add(o.x.options.WriteTimeout)
		o.deadlineTime = o.x.cluster.Clock.TimeOf(o.deadline)
	}
}

// expireIfLate ends a change whose deadline has passed. After a pause of the process, replies can overtake the timer,
// and would acknowledge a write for which a freeze has stopped waiting. The caller holds mu, and a reference.
func (o *operation) expireIfLate(now protocol.Instant) {
	if now > o.deadline && o.kind != opRead && !o.responded() {
		o.mu.Unlock()
		o.wake()
		o.mu.Lock()
	}
}

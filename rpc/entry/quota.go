package entry

import (
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/limit"
)

// growth returns how many bytes a change of a key adds to each part of a tenant's quota, negative for freed space.
func growth(key string, found *coord.State, next *coord.Mutation) (need limit.Need) {
	lease := coord.IsLeaseKey(key)
	if next.Kind == coord.MutationNone ||
		lease && found.Exists && next.Kind == coord.MutationSet && !leaseValueGrows(found, next) {
		return need // No change costs nothing. A lease renewal is free even if a few bytes longer, because it must not fail.
	}
	size, name := limit.Data, len(key)
	if coord.IsInternalKey(key) {
		size, name = limit.Records, coord.HeadBytes+len(key)
	}
	names := limit.Names
	if lease {
		size, names = limit.Leases, limit.LeaseNames
	}
	if found.Exists {
		need[size] -= int64(name + len(found.Value))
	} else {
		need[names] = int64(coord.HeadBytes + len(key))
	}
	if next.Kind == coord.MutationSet {
		need[size] += int64(name + len(next.Value))
	}
	return need
}

// leaseValueGrows reports whether a change makes the value longer that the holder has published with a lease.
func leaseValueGrows(found *coord.State, next *coord.Mutation) bool {
	// Errors are ignored, because an UpdateFunc changes only a lease that the function has decoded.
	before, _ := coord.LeaseIn(found)
	after, _ := coord.LeaseIn(new(next.State()))
	return len(after.Value) > len(before.Value)
}

// mostGrowth returns how much a write or delete adds to a tenant's storage at most. bytes is the value's size.
func mostGrowth(key string, bytes int, deletes bool) limit.Need {
	need := limit.Need{limit.Data: int64(len(key) + bytes), limit.Names: int64(coord.HeadBytes + len(key))}
	if deletes {
		need[limit.Data] = -int64(len(key))
	}
	return need
}

// recordBytes is about what the idempotency record of a request on one key adds to a tenant's storage.
const recordBytes = 192

// recordCharge is what the idempotency record of a request on one key adds to a part of the quota.
// The zero value adds nothing.
type recordCharge struct {
	part  int
	bytes int64
}

// recordOf returns the charge for a request's record. The nodes keep stamped keys whatever the configured store.
func (c *Checker) recordOf(idempotencyKey string, stamp coord.Stamp) recordCharge {
	if idempotencyKey == "" || stamp == 0 && !c.opts.RecordsCount {
		return recordCharge{}
	}
	return recordCharge{recordPart(stamp), recordBytes}
}

// recordPart returns the part of the quota in which a request's record or receipt counts.
func recordPart(stamp coord.Stamp) int {
	if stamp != 0 {
		return limit.Stamped
	}
	return limit.Records
}

// addTo adds the record to need. A deletion needs no room, so that a tenant can free space.
func (r recordCharge) addTo(need limit.Need, deletes bool) limit.Need {
	if !deletes {
		need[r.part] += r.bytes
	}
	return need
}

// mostNeed returns the most that a request and its record add to a tenant's storage. bytes is the value's size.
func (c *Checker) mostNeed(r *KeyRequest, bytes int) limit.Need {
	return c.recordOf(r.IdempotencyKey, r.Stamp).addTo(mostGrowth(r.Key, bytes, r.Delete), r.Delete)
}

// payment is how much of the storage quota one request has been charged. The request's function may run several times.
type payment struct{ paid limit.Need }

// raise charges the quota with the part of need that earlier calls for the same request have not charged.
func (p *payment) raise(l *limit.Limiter, tenant string, need limit.Need) error {
	paid := p.paid
	for r := range need {
		if need[r] > 0 {
			need[r] = max(need[r]-paid[r], 0)
			paid[r] += need[r]
		}
	}
	err := l.Store(tenant, need)
	if err == nil {
		p.paid = paid
	}
	return err
}

// withinLimits wraps update, so that the value size limit and the tenant's quota apply to the computed value.
// A violation leaves the key unchanged and becomes the response. A change that needs no more space always passes.
func (c *Checker) withinLimits(tenant, key string, record recordCharge, update coord.UpdateFunc) coord.UpdateFunc {
	var quota payment
	return func(found coord.State, now time.Time) (coord.Mutation, any) {
		next, response := update(found, now)
		internal := coord.IsInternalKey(key) // Leases and stored scripts have their own size limits.
		if !internal {
			c.observe(tenant, key, &found, &next)
		}
		if len(next.Value) > max(c.opts.MaxValue, len(found.Value)) && !internal {
			text := fmt.Sprintf("the value would have %d bytes, want at most %d", len(next.Value), c.opts.MaxValue)
			return coord.Mutation{}, &rejectedError{kind: coord.ErrInvalidRequest, text: text}
		}
		need := record.addTo(growth(key, &found, &next), next.Kind == coord.MutationDelete)
		if _, rejected := response.(*rejectedError); rejected && record.bytes > 0 {
			// The record of a failed condition contains the current value.
			need[record.part] += int64(len(EncodeResponse(response)))
		}
		if found.Exists && found.Value == nil && len(next.Value) <= coord.ShortValueBytes {
			need[limit.Data] = min(need[limit.Data], 0) // Only values above ShortValueBytes go unfetched, so the new value is shorter and adds no data.
		}
		if err := quota.raise(c.limiter, tenant, need); err != nil {
			return coord.Mutation{}, err
		}
		return next, response
	}
}

// prepareQuota makes sure that an update's quota check will see current sizes of the old value and of the tenant's
// data. The tenant must have a quota.
func (g *Gate) prepareQuota(r *KeyRequest, update *coord.UpdateRequest) {
	update.NeedsValue = update.NeedsValue || len(r.Value) > coord.ShortValueBytes
	if !r.SkipQuota && !r.Delete {
		g.limiter.Prepare(r.Tenant, g.Checker.mostNeed(r, len(r.Value)+r.OtherBytes))
	}
}

// replacement is an unconditional write or delete that fits the storage quota only if the key already has a value, which
// is therefore read first. The write does not become a conditional update, because a retry must find the idempotency
// record of an earlier attempt.
type replacement struct {
	*Operation
	write coord.WriteRequest
}

// start reads the key's current value, to find out how much the write really adds to the tenant's storage.
func (r *replacement) start() {
	w := &r.write
	r.gate.engine().Transactions.StartRead(r.context(), coord.ReadRequest{
		Tenant: w.Tenant, Key: w.Key, Level: w.Level, Deadline: w.Deadline,
	}, r)
}

// Found receives the key's current value, checks the storage quota, and starts the write in a new goroutine, because
// the caller of Found may hold locks.
func (r *replacement) Found(current coord.ReadResult, err error) {
	defer panics.Handle(r.abort)
	if err == nil || errors.Is(err, coord.ErrKeyNotFound) {
		next := coord.Mutation{Kind: coord.MutationSet, Value: r.write.Value}
		if r.write.Delete {
			next.Kind = coord.MutationDelete
		}
		need := growth(r.write.Key, &coord.State{Exists: err == nil, Value: current.Value}, &next)
		record := r.gate.Checker.recordOf(r.write.IdempotencyKey, r.write.Stamp)
		err = r.gate.limiter.Store(r.write.Tenant, record.addTo(need, r.write.Delete))
	}
	if err != nil && r.write.IdempotencyKey == "" {
		r.Written(coord.WriteResult{}, &coord.WriteError{Outcome: coord.NotApplied, Err: err})
		return
	}
	r.write.Rejection = err
	go func() {
		defer panics.Handle(r.abort)
		r.gate.engine().StartWrite(r.context(), r.write, r.Operation)
	}()
}

// reserveLocks reports whether the quota has room for the tombstones that locking the keys to write may leave.
// reserveLocks also refreshes the tenant's stored size if needed, because the transaction's function must not wait.
func (m *meter) reserveLocks() bool {
	if !m.MayWrite() {
		return true
	}
	names := int64(coord.HeadBytes + len(m.IdempotencyKey))
	for _, key := range m.Writes {
		names += int64(coord.HeadBytes + len(key))
	}
	need := limit.Need{limit.Data: names + int64(m.Bytes), limit.Names: names}
	need[recordPart(m.Stamp)] = names
	m.gate.limiter.Prepare(m.Tenant, need)
	return m.gate.limiter.Reserve(m.Tenant, limit.Need{limit.Locks: names})
}

// freeResponseBytes is how much of a stored response each deleted key pays for, besides the key's own size.
const freeResponseBytes = 256

// chargeQuota charges the quota for a transaction's changes and idempotency record, and returns the changes that the
// engine must make. A transaction that deletes keys and adds no data needs no room for its record, unless the response
// outweighs the deleted keys. The excess then counts against a larger bound, limit.Names or limit.Stamped.
func (m *meter) chargeQuota(
	get func(string) (coord.State, bool), changes map[string]coord.Mutation, response any,
) (map[string]coord.Mutation, error) {
	var need limit.Need
	needed, deletes := make(map[string]coord.Mutation, len(changes)), 0
	for key, change := range changes {
		before, _ := get(key)
		if change.Kind == coord.MutationDelete && !before.Exists {
			continue
		}
		needed[key] = change
		if change.Kind == coord.MutationDelete {
			deletes++
		}
		for r, bytes := range growth(key, &before, &change) {
			need[r] += bytes
		}
	}
	switch {
	case m.IdempotencyKey == "" || !m.MayWrite():
	case deletes == 0 || need[limit.Data] > 0:
		need[recordPart(m.Stamp)] = int64(coord.HeadBytes + len(coord.ReceiptKey(m.IdempotencyKey)) +
			len(m.Fingerprint) + len(m.Encode(response)))
	default:
		part := limit.Names
		if m.Stamp != 0 {
			part = limit.Stamped
		}
		need[part] += max(int64(len(m.Encode(response))-deletes*freeResponseBytes)+need[limit.Data], 0)
	}
	return needed, m.quota.raise(m.gate.limiter, m.Tenant, need)
}

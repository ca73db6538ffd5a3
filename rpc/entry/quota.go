package entry

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/coord/term"
	"github.com/pairdb/coordinator/rpc/limit"
)

// growth returns how many bytes a change of a key adds to each part of a tenant's quota, negative for freed space.
func growth(key string, found *coord.State, next *coord.Mutation) (need limit.Need) {
	if next.Kind == coord.MutationNone {
		return need
	}
	isLease := coord.IsLeaseKey(key)
	rewritesLease := isLease && found.Exists && next.Kind == coord.MutationSet
	if rewritesLease && !leaseValueGrows(found, next) {
		return need // A renewal is free even if it is a few bytes longer, because it must not fail.
	}

	// Internal keys and leases have their own parts of the quota, so that the tenant's data cannot keep them out.
	valuePart := limit.Data
	tombstonePart := limit.Names
	keyBytes := len(key)
	if coord.IsInternalKey(key) {
		valuePart = limit.Records
		keyBytes += coord.HeadBytes // The nodes count the metadata of such a key too (see coord.Usage).
	}
	if isLease {
		valuePart = limit.Leases
		tombstonePart = limit.LeaseNames
	}

	if found.Exists {
		need[valuePart] -= int64(keyBytes + len(found.Value))
	} else {
		// A new key pays for its tombstone at once, because the later deletion must not fail.
		need[tombstonePart] = int64(coord.HeadBytes + len(key))
	}
	if next.Kind == coord.MutationSet {
		need[valuePart] += int64(keyBytes + len(next.Value))
	}
	return need
}

// entrySizer computes what the entries of a key's values in secondary indexes add to a tenant's storage. A short array
// can have hundreds, so without them a tenant at its quota could grow by overwrites of equal size.
// A nil entrySizer counts nothing.
type entrySizer struct {
	key     string
	indexes []*coord.Index

	// The request's own value is parsed in advance, because an update's function may run where all tenants wait for it.
	sent      []byte
	sentBytes int64
}

// entrySizer returns nil for a key without indexes, and for a tenant without a quota.
func (c *Checker) entrySizer(tenant, key string, sent []byte) *entrySizer {
	if c.indexes == nil {
		return nil
	}
	covering := term.Covering(c.indexes(), tenant, key)
	if len(covering) == 0 || !c.limiter.MayHaveQuota(tenant) {
		return nil
	}

	s := &entrySizer{key: key, indexes: covering}
	s.sentBytes = s.bytesOf(sent)
	s.sent = sent
	return s
}

func (s *entrySizer) bytesOf(value []byte) int64 {
	if s == nil {
		return 0
	}
	if bytes.Equal(value, s.sent) {
		return s.sentBytes
	}
	return int64(term.EntriesBytes(s.indexes, s.key, value))
}

// growth is the function growth, with the entries.
func (s *entrySizer) growth(key string, found *coord.State, next *coord.Mutation) limit.Need {
	need := growth(key, found, next)
	if found.Exists && found.Type == coord.TypeString && next.Kind != coord.MutationNone {
		need[limit.Data] -= s.bytesOf(found.Value)
	}
	if next.Kind == coord.MutationSet && next.Type == coord.TypeString {
		need[limit.Data] += s.bytesOf(next.Value)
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

// maxGrowth returns how much a write or delete adds to a tenant's storage at most. bytes is the value's size.
func maxGrowth(key string, bytes int, deletes bool) limit.Need {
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

// recordOf returns the charge for a request's record. The nodes keep stamped keys whatever the configured store, and
// also the receipt of a write that runs as a transaction.
func (c *Checker) recordOf(r *KeyRequest) recordCharge {
	if r.IdempotencyKey == "" {
		return recordCharge{}
	}
	if storedOnNodes := r.Stamp != 0 || c.opts.RecordsCount || c.hasUniqueIndex(r.Tenant, r.Key); !storedOnNodes {
		return recordCharge{}
	}
	return recordCharge{recordPart(r.Stamp), recordBytes}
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

// maxNeed returns the most that a request and its record add to a tenant's storage. bytes is the value's size.
func (c *Checker) maxNeed(r *KeyRequest, bytes int) limit.Need {
	bytes += int(c.entrySizer(r.Tenant, r.Key, nil).bytesOf(r.Value))
	return c.recordOf(r).addTo(maxGrowth(r.Key, bytes, r.Delete), r.Delete)
}

// payment is how much of the storage quota one request has been charged. The request's function may run several times.
type payment struct{ paid limit.Need }

// raise charges the quota with the part of need that earlier calls for the same request have not charged.
func (p *payment) raise(l *limit.Limiter, tenant string, need limit.Need) error {
	paid := p.paid
	for part := range need {
		if need[part] > 0 {
			need[part] = max(need[part]-paid[part], 0)
			paid[part] += need[part]
		}
	}
	err := l.Store(tenant, need)
	if err == nil {
		p.paid = paid
	}
	return err
}

// applyLimits wraps u.Update, so that the value size limit and the tenant's quota apply to the computed value.
// A violation leaves the key unchanged and becomes the response. A change that needs no more space always passes.
func (c *Checker) applyLimits(r *KeyRequest, u *coord.UpdateRequest) {
	tenant, key := r.Tenant, r.Key
	record := c.recordOf(r)
	entries := c.entrySizer(tenant, key, r.Value)
	// With entries, the function parses the value that it finds, which must not delay the replies of all tenants. In a
	// shared round, it finds the value that the previous request has sent, so each request's own value is a cost.
	u.Parses = u.Parses || entries != nil
	u.Cost = max(u.Cost, len(r.Value))

	update := u.Update
	var quota payment // The engine may call the function several times, but the request pays only once.
	u.Update = func(found coord.State, now time.Time) (coord.Mutation, any) {
		next, response := update(found, now)

		if !coord.IsInternalKey(key) { // Leases and stored scripts have their own size limits.
			c.observe(tenant, key, &found, &next)
			if c.growsTooLarge(&found, &next) {
				text := fmt.Sprintf("the value would have %d bytes, want at most %d", len(next.Value), c.opts.MaxValue)
				return coord.Mutation{}, &rejectedError{kind: coord.ErrInvalidRequest, text: text}
			}
		}

		need := record.addTo(entries.growth(key, &found, &next), next.Kind == coord.MutationDelete)
		if _, rejected := response.(*rejectedError); rejected && record.bytes > 0 {
			// The idempotency record of a failed condition contains the current value.
			need[record.part] += int64(len(EncodeResponse(response)))
		}
		unfetched := found.Exists && found.Value == nil
		if unfetched && len(next.Value) <= coord.ShortValueBytes {
			// Only values above ShortValueBytes go unfetched, so the new value is shorter and adds no data.
			need[limit.Data] = min(need[limit.Data], 0)
		}

		if err := quota.raise(c.limiter, tenant, need); err != nil {
			return coord.Mutation{}, err
		}
		return next, response
	}
}

// growsTooLarge reports whether a change violates the size limit of values. A value that is already above the limit
// may change as long as it does not grow, so that a client can shrink it.
func (c *Checker) growsTooLarge(found *coord.State, next *coord.Mutation) bool {
	return len(next.Value) > max(c.opts.MaxValue, found.Len())
}

// prepareQuota makes sure that an update's quota check will see current sizes of the old value and of the tenant's
// data. The tenant must have a quota.
func (g *Gate) prepareQuota(r *KeyRequest, update *coord.UpdateRequest) {
	// Only a short value without entries is sure to need less room than one that is too long to come unasked.
	indexed := !r.Delete && g.Checker.entrySizer(r.Tenant, r.Key, nil) != nil
	update.NeedsValue = update.NeedsValue || len(r.Value) > coord.ShortValueBytes || indexed
	if !r.SkipQuota && !r.Delete {
		g.limiter.Prepare(r.Tenant, g.Checker.maxNeed(r, r.sentBytes()))
	}
}

// replacement is an unconditional write or delete that fits the storage quota only if the key already has a value,
// which is therefore read first. The write does not become a conditional update, because a retry must find the
// idempotency record of an earlier attempt.
type replacement struct {
	*Operation
	write  coord.WriteRequest
	record recordCharge
}

// start reads the key's current value, to find out how much the write really adds to the tenant's storage.
func (r *replacement) start() {
	w := &r.write
	r.gate.engine().Transactions.StartRead(r.context(), r.meter, coord.ReadRequest{
		Tenant: w.Tenant, Key: w.Key, Level: w.Level, Deadline: w.Deadline,
	}, r)
}

// Found receives the key's current value. Its caller may hold locks of the engine, and serves all tenants.
func (r *replacement) Found(current coord.ReadResult, err error) { go r.replace(current, err) }

// replace checks the storage quota, and starts the write.
func (r *replacement) replace(current coord.ReadResult, err error) {
	defer panics.Handle(r.abort)
	exists := err == nil
	if exists || errors.Is(err, coord.ErrKeyNotFound) {
		err = r.chargeQuota(&coord.State{Exists: exists, Value: current.Value, Type: current.Type})
	}
	if err != nil && r.write.IdempotencyKey == "" {
		r.Written(coord.WriteResult{}, &coord.WriteError{Outcome: coord.NotApplied, Err: err})
		return
	}

	// A write with an idempotency key may be the retry of one that took effect. Only the engine can tell, so the
	// engine decides whether the error applies.
	r.write.Rejection = err
	r.gate.engine().StartWrite(r.context(), r.meter, r.write, r.Operation)
}

// chargeQuota charges the tenant's quota with what the write and its idempotency record add to the found state.
func (r *replacement) chargeQuota(found *coord.State) error {
	next := coord.Mutation{Kind: coord.MutationSet, Value: r.write.Value}
	if r.write.Delete {
		next.Kind = coord.MutationDelete
	}
	need := r.gate.Checker.entrySizer(r.write.Tenant, r.write.Key, nil).growth(r.write.Key, found, &next)
	return r.gate.limiter.Store(r.write.Tenant, r.record.addTo(need, r.write.Delete))
}

// reserveLocks reports whether the quota has room for the tombstones that locking the keys to write may leave.
// reserveLocks also refreshes the tenant's stored size if needed, because the transaction's function must not wait.
func (m *admittedTransaction) reserveLocks() bool {
	if !m.MayWrite() {
		return true
	}
	names := int64(coord.HeadBytes + len(m.IdempotencyKey))
	names += m.markerBytes()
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

// chargeQuota charges the quota for a transaction's changes and receipt, and returns the changes that the engine
// must make.
func (m *admittedTransaction) chargeQuota(
	get func(string) (coord.State, bool), changes map[string]coord.Mutation, response any,
) (map[string]coord.Mutation, error) {
	var need limit.Need
	effective := make(map[string]coord.Mutation, len(changes))
	deletes := 0
	for key, change := range changes {
		before, _ := get(key)
		if change.Kind == coord.MutationDelete {
			if !before.Exists {
				continue // Deleting an absent key would only add a tombstone, for which there may be no room.
			}
			deletes++
		}
		effective[key] = change
		for part, bytes := range m.gate.Checker.entrySizer(m.Tenant, key, nil).growth(key, &before, &change) {
			need[part] += bytes
		}
	}

	leavesReceipt := m.IdempotencyKey != "" && m.MayWrite()
	if leavesReceipt {
		m.addReceipt(&need, deletes, len(m.Encode(response)))
	}
	return effective, m.quota.raise(m.gate.limiter, m.Tenant, need)
}

// addReceipt adds the transaction's receipt to the need of its changes. deletes is the number of deleted keys.
func (m *admittedTransaction) addReceipt(need *limit.Need, deletes, responseBytes int) {
	freesSpace := deletes > 0 && need[limit.Data] <= 0
	if !freesSpace {
		keyBytes := len(coord.ReceiptKey(m.IdempotencyKey))
		need[recordPart(m.Stamp)] = int64(coord.HeadBytes + keyBytes + len(m.Fingerprint) + responseBytes)
		need[recordPart(m.Stamp)] += m.markerBytes()
		return
	}

	// A full tenant must be able to delete, so the deleted keys pay for the receipt. A response that outweighs them
	// could store any amount that way. So the excess counts, in a part with a larger bound than limit.Records.
	part := limit.Names
	if m.Stamp != 0 {
		part = limit.Stamped
	}
	freed := -need[limit.Data]
	excess := int64(responseBytes-deletes*freeResponseBytes) - freed
	need[part] += max(excess, 0)
}

// markerBytes returns the stored size of the transaction's marker, or 0 if it has none.
func (m *admittedTransaction) markerBytes() int64 {
	if m.Marker == "" {
		return 0
	}
	return int64(coord.HeadBytes + len(coord.ReceiptKey(m.Marker)) + len(m.Fingerprint))
}

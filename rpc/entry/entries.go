package entry

import (
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/coord/term"
)

// A short array can have hundreds of entries in secondary indexes, and a replica writes all of them again with each
// version of the key. So entries count for the byte rate, in the same two steps as values: those of a request's own
// value at its admission, and all others when the engine proposes them.

// coveringIndexes returns the indexes that apply to a tenant's key.
func coveringIndexes(all []coord.Index, tenant, key string) (covering []*coord.Index) {
	for i := range all {
		if term.Covers(&all[i], tenant, key) {
			covering = append(covering, &all[i])
		}
	}
	return covering
}

// entriesBytes parses a key's value, and returns the size of its entries in indexes that cover the key.
func entriesBytes(indexes []*coord.Index, key string, value []byte) (sum int64) {
	for _, entries := range new(term.Document).EntriesIn(indexes, key, value) {
		sum += entries.Bytes(key)
	}
	return sum
}

// ratedIndexes returns the indexes whose entries for a key count for its tenant's byte rate. Without such a rate there
// are none, so that nothing is parsed.
func (g *Gate) ratedIndexes(tenant, key string) []*coord.Index {
	all := g.indexes()
	if len(all) == 0 || !g.limiter.HasByteRate(tenant) {
		return nil
	}
	return coveringIndexes(all, tenant, key)
}

// prepayEntries charges the byte rate with the entries of an admitted request's own value. If they were charged
// later, a pipeline or a batch would start far more writes than the rate permits.
func (o *Operation) prepayEntries(r *KeyRequest) {
	if len(r.Value) == 0 {
		return
	}
	indexes := o.gate.ratedIndexes(r.Tenant, r.Key)
	if len(indexes) == 0 {
		return
	}

	bytes := int(entriesBytes(indexes, r.Key, r.Value))
	if o.gate.Checker.hasUniqueIndex(r.Tenant, r.Key) {
		// The write runs as a transaction, which would charge them again. Its slot keeps a pipeline from running ahead.
		o.unpaidEntries = bytes
		return
	}
	o.prepaid += bytes
	if o.Group != nil {
		o.Group.grant.Charge(bytes)
	} else {
		o.gate.limiter.Charge(r.Tenant, bytes)
	}
}

// chargeProposedEntries is the function for Engine.ChargeEntriesTo.
func (g *Gate) chargeProposedEntries(tenant, key string, value []byte, prepaid int) {
	indexes := g.ratedIndexes(tenant, key)
	if len(indexes) == 0 {
		return
	}

	// The calling goroutine may deliver the replies of all tenants, and so must not parse.
	go func() {
		defer panics.Handle(g.ReportPanic)
		unpaid := int(entriesBytes(indexes, key, value)) - prepaid
		g.limiter.Charge(tenant, max(unpaid, 0))
	}()
}

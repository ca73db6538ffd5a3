package kv

import "github.com/pairdb/coordinator/coord"

// ChargeTo makes the Executor report the bytes of the values that it fetches and proposes for a tenant's reads,
// updates and transactions. A version counts once, however many replicas hold the version. Maintenance does not count,
// and neither do plain writes, whose size the caller knows. charge runs on any goroutine, and must not block.
func (x *Executor) ChargeTo(charge func(tenant string, bytes int)) { x.charge.Store(&charge) }

// ChargeEntriesTo makes the Executor report each string that it proposes for a tenant's updates and transactions, for
// which the replicas write the key's entries in secondary indexes. They do so even if only the expiry or the lock
// changes. prepaid is how many bytes were billed in advance beyond the value's. Otherwise it is like ChargeTo.
func (x *Executor) ChargeEntriesTo(charge func(tenant, key string, value []byte, prepaid int)) {
	x.chargeEntries.Store(&charge)
}

// meter tracks the bytes of values that an operation has billed to its tenant (see ChargeTo). A zero meter bills none.
type meter struct {
	// requests is how many client requests share the operation. The tenant is billed for a fetched value once per
	// request, because each request's UpdateFunc works on the value.
	requests int
	prepaid  int // prepaid is how many bytes of the first proposal were billed in advance (UpdateRequest.Prepaid).
	// fetched and proposed are the versions that were billed last. Their copies on further replicas are free.
	fetched, proposed coord.Ballot
	charge            func(bytes int) // A non-nil charge replaces the function of ChargeTo.
}

// add counts a request that shares an update.
func (m *meter) add(req *coord.UpdateRequest) {
	m.prepaid += req.Prepaid
	if !req.Uncharged {
		m.requests++
	}
}

// chargeFetch bills the tenant for the bytes of a value that a replica has returned. The caller holds mu.
func (o *operation) chargeFetch(v *coord.Version) {
	m := &o.meter
	if len(v.Value) == 0 || v.Ballot() == m.fetched {
		return
	}
	m.fetched = v.Ballot()
	o.bill(len(v.Value) * m.requests)
}

// chargeProposal bills the tenant for what a call proposes to a replica. The caller holds mu.
func (o *operation) chargeProposal(call *coord.Call) {
	m := &o.meter
	v := &call.Version
	if v.Ballot() == m.proposed {
		return
	}
	m.proposed = v.Ballot()

	switch {
	case call.Round != nil && !call.Round.Recovers:
		// The caller of RunRound bills the values, because it knows which of them were prepaid.
		for i := range call.Round.Keys {
			k := &call.Round.Keys[i]
			o.reportEntries(k.Key, &k.Version, 0)
		}
	case m.requests > 0:
		paid := min(len(v.Value), m.prepaid)
		o.bill(len(v.Value) - paid)
		o.reportEntries(call.Key, v, m.prepaid-paid)
		m.prepaid = 0 // A further proposal makes the replicas write everything again.
	}
}

// reportEntries passes a proposed version to the function of ChargeEntriesTo, unless it cannot have entries.
func (o *operation) reportEntries(key string, v *coord.Version, prepaid int) {
	charge := o.x.chargeEntries.Load()
	if charge != nil && len(v.Value) > 0 && v.Type == coord.TypeString {
		(*charge)(o.tenantID, key, v.Value, prepaid)
	}
}

// bill charges bytes to whoever pays for the operation. The caller holds mu.
func (o *operation) bill(bytes int) {
	if o.meter.charge == nil {
		o.x.Charge(o.tenantID, bytes)
	} else if bytes > 0 {
		o.meter.charge(bytes)
	}
}

// Charge bills a tenant for bytes of values (see ChargeTo).
func (x *Executor) Charge(tenant string, bytes int) {
	if charge := x.charge.Load(); charge != nil && bytes > 0 {
		(*charge)(tenant, bytes)
	}
}

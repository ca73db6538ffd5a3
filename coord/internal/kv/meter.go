package kv

import "github.com/pairdb/coordinator/coord"

// ChargeTo makes the Executor report the bytes of the values that it fetches and proposes for a tenant's reads,
// updates, transactions and watches. A version counts once, however many replicas hold the version. Maintenance does not
// count, and neither do plain writes, whose size the caller knows. charge runs on any goroutine, and must not block.
func (x *Executor) ChargeTo(charge func(tenant string, bytes int)) { x.charge.Store(&charge) }

// meter tracks what an operation has been charged. The zero meter charges nothing.
type meter struct {
	// requests is how many requests share the operation. Each request pays for a fetched value, because the function
	// of each request works on the value.
	requests          int
	prepaid           int // prepaid is what remains of the requests' UpdateRequest.Prepaid.
	fetched, proposed coord.Ballot
}

// chargeFetch charges for a version that a replica has returned. The caller holds mu.
func (o *operation) chargeFetch(v *coord.Version) {
	if m := &o.meter; len(v.Value) > 0 && v.Ballot() != m.fetched {
		m.fetched = v.Ballot()
		o.charge(len(v.Value) * m.requests)
	}
}

// chargeProposal charges for a version that is proposed to a replica. The caller holds mu.
func (o *operation) chargeProposal(v *coord.Version) {
	if m := &o.meter; m.requests > 0 && v.Ballot() != m.proposed {
		paid := min(len(v.Value), m.prepaid)
		m.proposed, m.prepaid = v.Ballot(), m.prepaid-paid
		o.charge(len(v.Value) - paid)
	}
}

func (o *operation) charge(bytes int) {
	if charge := o.x.charge.Load(); charge != nil && bytes > 0 {
		(*charge)(o.tenantID, bytes)
	}
}

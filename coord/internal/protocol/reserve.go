package protocol

import "github.com/pairdb/coordinator/coord"

// reserveFor returns why a version that operation m sends may use the disk space that a full replica keeps free.
func reserveFor(m Machine, phase Phase) coord.Reserve {
	switch m := m.(type) {
	case *Update:
		return m.proposer.reserve(m.addsData)
	case *Write:
		return m.proposer.reserve(true)
	case *Read:
		return m.reserve(phase)
	}
	return coord.ReserveNone
}

// reserve returns why a read's write-back or proposal may use the disk space that a full replica keeps free.
func (r *Read) reserve(phase Phase) coord.Reserve {
	clientWaits := r.mode == ModeRead || (r.transfer != nil && r.transfer.Awaited)
	switch {
	case !clientWaits:
		return coord.ReserveNone // Repairs and migrations would use up the space that clients' reads need.
	case phase == PhasePropose:
		return r.proposer.reserve(true)
	case r.stage == readWritingBack && r.repairs.lastResort(r.asks.outstanding()):
		return coord.ReserveForRead
	}
	return coord.ReserveNone
}

// reserve returns why a Paxos proposal may use the disk space that a full replica keeps free.
// adds is set if a change would store new data.
func (p *proposer) reserve(adds bool) coord.Reserve {
	switch {
	case p.changes && adds:
		return coord.ReserveNone
	case p.changes || p.round.proposal.Lock != p.round.found.Lock:
		return coord.ReserveForDeletion
	}
	return coord.ReserveForRead
}

// lastResort reports whether q misses its quorum if the calls in flight fail and the silent replicas stay silent.
// Only then may a read's write-back use the disk space that a full replica keeps free. Otherwise reads would copy
// every new value to a single full replica.
func (q *quorumCall) lastResort(silent Set) bool {
	t := q.tally
	t.no |= (q.asked | silent) &^ t.yes
	return t.verdict() == lost
}

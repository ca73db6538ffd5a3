package protocol

import "github.com/pairdb/coordinator/coord"

// reserveFor returns why a version that operation m sends may use the disk space that a full replica keeps free.
func reserveFor(m Machine, p Phase) coord.Reserve {
	switch m := m.(type) {
	case *Update:
		return m.proposer.reserve(m.adds)
	case *Write:
		return m.proposer.reserve(true)
	case *Read:
		switch {
		case m.mode != ModeRead && (m.transfer == nil || !m.transfer.Awaited):
		case p == PhasePropose:
			return m.proposer.reserve(true)
		case m.stage == readWritingBack && m.repairs.lastResort(m.asks.outstanding()):
			return coord.ReserveForRead
		}
	}
	return coord.ReserveNone
}

// reserve returns why a Paxos proposal may use the disk space that a full replica keeps free.
// adds is set if a change would store new data.
func (c *proposer) reserve(adds bool) coord.Reserve {
	switch {
	case c.changes && adds:
		return coord.ReserveNone
	case c.changes || c.version.Lock != c.found.Lock:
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

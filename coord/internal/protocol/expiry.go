package protocol

import "github.com/pairdb/coordinator/coord"

// mayBeExtended reports whether the read has found an expired value whose lifetime an unfinished Paxos update may have
// extended. See "Expiry" in the package comment.
func (r *Read) mayBeExtended() bool {
	// Background work only copies the version, and tells nobody that the value has expired.
	forClient := r.mode == ModeRead
	if r.transfer != nil {
		forClient = r.transfer.Awaited
	}
	return r.undecided > r.best.Timestamp && r.best.Expired(r.wall) && forClient
}

// mayBeExtended reports whether a Paxos round that changes nothing has found an expired value whose lifetime another,
// unfinished update may have extended.
func (p *proposer) mayBeExtended() bool {
	found := &p.round.found
	// The response to an attempt that took effect does not depend on the version found.
	if found.Expires == 0 || p.applied != noAttempt {
		return false
	}

	// A read responds by its own time, and the wall clock may have been set back since.
	expired := found.Expired(p.hlc.wall()) || (p.read.repeats && found.Expired(p.read.wall))
	if !expired {
		return false
	}

	updateUnderWay := p.round.undecided > found.Timestamp
	// If the value has expired during the round, even an update that began after the promises may have found it live.
	expiredDuringRound := !found.Expired(p.round.began)
	return updateUnderWay || expiredDuringRound
}

// mayBeExtended reports whether a transaction has found an expired value whose lifetime an unfinished update may have
// extended. The reasons are those of a proposer.
func (m *MultiKey) mayBeExtended(found *coord.KeyReport) bool {
	updateUnderWay := found.Undecided > found.Held.Timestamp
	expiredDuringRound := !found.Held.Expired(m.round.began)
	return found.Held.Expired(m.now) && (updateUnderWay || expiredDuringRound)
}

package protocol

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// mayBeExtended reports whether the read has found an expired value whose lifetime a Paxos update may still extend:
// an unfinished one, or a later one whose clock is behind. See "Expiry" in the package comment.
func (r *Read) mayBeExtended() bool {
	// Background work only copies the version, and tells nobody that the value has expired.
	forClient := r.mode == ModeRead
	if r.transfer != nil {
		forClient = r.transfer.Awaited
	}
	updateUnderWay := r.undecided > r.best.Timestamp
	liveElsewhere := !r.best.Expired(r.passed)
	return (updateUnderWay || liveElsewhere) && r.best.Expired(r.wall) && forClient
}

// mayBeExtended reports whether a Paxos round that changes nothing has found an expired value whose lifetime another
// update may still extend.
func (p *proposer) mayBeExtended() bool {
	updateUnderWay := p.round.undecided > p.round.found.Timestamp
	return (updateUnderWay && p.foundExpired()) || p.mustEnd()
}

// mustEnd reports whether the round has found an expired value that an update which begins after the promises may
// find live, because the value has expired during the round, or because that update's clock is behind.
func (p *proposer) mustEnd() bool {
	return p.foundExpired() && !p.round.found.Expired(p.round.passed)
}

// foundExpired reports whether the operation's response may say that the value found has expired.
func (p *proposer) foundExpired() bool {
	found := &p.round.found
	// The response to an attempt that took effect does not depend on the version found.
	if found.Expires == 0 || p.applied != noAttempt {
		return false
	}

	// A read responds by its own time, and the wall clock may have been set back since.
	return found.Expired(p.hlc.wall()) || (p.read.repeats && found.Expired(p.read.wall))
}

// mayBeExtended reports whether a transaction has found an expired value whose lifetime another update may still
// extend. The reasons are those of a proposer.
func (m *MultiKey) mayBeExtended(found *coord.KeyReport) bool {
	updateUnderWay := found.Undecided > found.Held.Timestamp
	liveElsewhere := !found.Held.Expired(m.round.passed)
	return found.Held.Expired(m.now) && (updateUnderWay || liveElsewhere)
}

// passed returns a time that the clocks of all coordinators have passed, given the time by this coordinator's clock.
func (h *HLC) passed(wall time.Time) time.Time { return wall.Add(-h.lag()) }

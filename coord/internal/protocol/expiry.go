package protocol

import "github.com/pairdb/coordinator/coord/mutant"

// mayReturn reports whether the read has found an expired value that an update may
// have extended. The package comment explains it.
func (r *Read) mayReturn() bool {
	return r.undecided > r.best.Timestamp && r.best.Expired(r.wall) && r.mode == ModeRead && r.transfer == nil &&
		mutant.Planted != mutant.ExpiryUnsettledByRead
}

// mayReturn does the same for a round that changes nothing. If the value has expired during the
// round, even an update that began after the promises may have found it live.
func (c *proposer) mayReturn() bool {
	if c.found.Expires == 0 || c.applied >= 0 || !c.found.Expired(c.hlc.wall()) && !(c.repeats && c.found.Expired(c.judged)) {
		return false
	}
	return c.undecided > c.found.Timestamp && (c.repeats || mutant.Planted != mutant.ExpiryUnsettledByUpdate) ||
		!c.found.Expired(c.began) && mutant.Planted != mutant.ExpiryDuringRound
}

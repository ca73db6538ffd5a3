package protocol

// mayBeExtended reports whether the read has found an expired value whose lifetime an unfinished Paxos update may have
// extended. See "Expiry" in the package comment.
func (r *Read) mayBeExtended() bool {
	forClient := r.transfer == nil && r.mode == ModeRead || r.transfer != nil && r.transfer.Awaited
	return r.undecided > r.best.Timestamp && r.best.Expired(r.wall) && forClient
}

// mayBeExtended reports whether a Paxos round that changes nothing has found an expired value whose lifetime another,
// unfinished update may have extended. If the value has expired during the round, even an update that began after the
// promises may have found the value live.
func (c *proposer) mayBeExtended() bool {
	if c.found.Expires == 0 || c.applied >= 0 ||
		!c.found.Expired(c.hlc.wall()) && !(c.repeats && c.found.Expired(c.judged)) {
		return false
	}
	return c.undecided > c.found.Timestamp || !c.found.Expired(c.began)
}

package protocol

import "github.com/pairdb/coordinator/coord"

// propose asks the replicas to accept the version next, under the ballot of the current Paxos round.
func (c *proposer) propose(next coord.Version, now Instant, fx *Effects) {
	next.Timestamp, next.Writer = c.ballot.Timestamp, c.ballot.Writer
	c.proposals.open(c.Targets, c.at(max(c.level, coord.Quorum))) // Paxos needs a quorum even at level one.
	if c.proposals.tally.verdict() == lost {
		// Too few replicas are reachable, so the proposal is not sent.
		c.stage, c.resumeAt = proposerPaused, c.deadline
		c.lose(&c.proposals, "change", now, fx)
		return
	}
	c.version, c.waiting = next, 0
	if c.changes && len(next.History.Updates) > 0 {
		c.attempts = append(c.attempts, next.Head)
	}
	c.stage = proposerProposing
	c.resumeAt, c.transfer.began = now.Add(c.silence), now
	if isLarge(&next) { // Another round would only preempt this proposal, and send the value again.
		c.resumeAt = c.deadline
	}
	for i := range c.Targets {
		if c.Targets[i].Down == nil {
			c.proposals.asked = c.proposals.asked.With(i)
			fx.call(coord.CallApply, coord.IntentPropose, PhasePropose, i)
		}
	}
}

// conclude ends the Paxos round once enough replicas have accepted the proposal, or too few still can.
func (c *proposer) conclude(now Instant, fx *Effects) {
	switch c.proposals.tally.verdict() {
	case won:
		c.finish()
	case lost:
		c.lose(&c.proposals, "change", now, fx)
	}
}

// finish ends a successful Paxos round. The owning Update may then have to write the idempotency record.
func (c *proposer) finish() {
	switch {
	case c.ending:
		c.attempts, c.stage = nil, proposerVoid
	case c.hold && !c.cleared && c.applied < 0:
		c.stage = proposerDecided
	default:
		c.stage = proposerEnded
	}
}

// proceed proposes c.next, or ends an update that changes nothing, once the idempotency record has stored that choice.
func (c *proposer) proceed(now Instant, fx *Effects) {
	c.cleared = true
	next := c.next
	c.next = coord.Version{}
	switch {
	case !next.Exists():
		c.stage = proposerEnded
	case c.stale:
		c.round(now, fx)
	default:
		c.propose(next, now, fx)
	}
}

// result returns the version that the key has after the Paxos rounds.
func (c *proposer) result() *coord.Version {
	if c.version.Exists() {
		return &c.version
	}
	return &c.found
}

// hint requests hints for the replicas that have missed the result of a successful operation.
func (c *proposer) hint(fx *Effects) {
	if c.err != nil {
		return
	}
	if missed := c.missed() &^ c.hinted; missed != 0 {
		c.hinted |= missed
		fx.missed, fx.version, fx.committed = missed, c.result(), true
	}
}

// missed returns the replicas that may lack the key's final version, or none if that version's value is unknown.
func (c *proposer) missed() (missed Set) {
	switch {
	case c.version.Exists():
		return c.proposals.tally.no
	case c.applied < 0 && c.found.Compare(&c.earlier.Head) == 0:
		return c.rejected
	case c.applied < 0:
		return 0
	}
	for i := range c.Targets {
		if c.valued && c.heads[i].Compare(&c.found.Head) < 0 {
			missed = missed.With(i)
		}
	}
	return missed
}

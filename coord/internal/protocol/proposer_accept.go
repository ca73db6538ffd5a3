package protocol

import "github.com/pairdb/coordinator/coord"

// propose asks the replicas to accept the version next, under the ballot of the current Paxos round.
func (p *proposer) propose(next coord.Version, now Instant, fx *Effects) {
	if err := p.checkMayPropose(); err != nil {
		p.failInDoubt(err) // The idempotency record may have the version already, and a retry would send it.
		return
	}

	proposals := &p.round.proposals
	proposals.open(p.Targets, p.quorums(max(p.level, coord.Quorum))) // Paxos needs a quorum even at level one.
	if proposals.tally.verdict() == lost {
		// Too few replicas are reachable. Sending the proposal could only leave the outcome in doubt.
		// The pause leaves this round, and lose then either waits for the replicas to come back, or fails.
		p.pauseUntil(p.deadline)
		p.lose(proposals, "change", now, fx)
		return
	}

	next.Timestamp = p.ballot.Timestamp
	next.Writer = p.ballot.Writer
	p.round.proposal = next
	// If this round fails, the next must look for the change in the key's history. A plain write has no entry in
	// History.Updates, and is found by the version that it had at first.
	if p.changes && len(next.History.Updates) > 0 {
		p.attempts = append(p.attempts, next.Head)
	}

	p.stage = proposerProposing
	p.transfer.began = now
	p.resumeAt = now.Add(p.timeout)
	if isLarge(&next) {
		// A large value may be slow. Another round would only preempt this proposal, and send the value again.
		p.resumeAt = p.deadline
	}

	for i := range p.Targets {
		if p.Targets[i].Down == nil {
			proposals.markAsked(i)
			fx.call(coord.CallApply, coord.IntentPropose, PhasePropose, i)
		}
	}
}

// checkMayPropose returns a coord.ErrInvariant unless the rules of Paxos permit the round a proposal.
func (p *proposer) checkMayPropose() error {
	switch r := &p.round; {
	case r.ringChanged || r.prepares.tally.verdict() != won:
		return coord.Invariant("no quorum at epoch %d has promised ballot %d", p.Epoch, p.ballot.Timestamp)
	case r.proposal.Exists():
		return coord.Invariant("ballot %d has had a proposal already", p.ballot.Timestamp)
	case r.found.Timestamp >= p.ballot.Timestamp:
		return coord.Invariant("ballot %d is not above the version %d", p.ballot.Timestamp, r.found.Timestamp)
	}
	return nil
}

// proposeReply counts replica i's response to the proposal. The Paxos round ends once enough replicas have accepted,
// or too few still can.
func (p *proposer) proposeReply(i int, held *coord.Version, err error, now Instant, fx *Effects) {
	proposals := &p.round.proposals
	switch {
	case err != nil:
		proposals.fail(i, err)
	case held.Compare(&p.round.proposal.Head) < 0:
		proposals.fail(i, errNotStored)
	default:
		proposals.tally.ack(i)
	}
	if p.stage != proposerProposing {
		return // The round has ended, and the response matters only for hints.
	}

	p.timeProposal(now)
	switch proposals.tally.verdict() {
	case won:
		p.finish()
	case lost:
		p.lose(proposals, "change", now, fx)
	}
}

// finish ends a successful Paxos round. The owning Update may then have to write the idempotency record.
func (p *proposer) finish() {
	switch {
	case p.decision.voiding:
		// A higher ballot is committed now, so no attempt can take effect any more.
		p.attempts = nil
		p.stage = proposerVoid
	case p.decision.mustRecord && !p.decision.recorded && p.applied == noAttempt:
		// The update has changed nothing. That is recorded too, so that a retry gets the same response.
		p.stage = proposerDecided
	default:
		p.stage = proposerEnded
	}
}

// proceed carries out the decision that the idempotency record has just stored.
func (p *proposer) proceed(now Instant, fx *Effects) {
	next := p.decision.next
	p.decision.next = coord.Version{}
	p.decision.recorded = true

	switch {
	case !next.Exists():
		// The decision was to change nothing.
		p.stage = proposerEnded
	case p.round.ringChanged:
		// The new replicas have promised nothing, and may have accepted a version that the round has not seen.
		p.beginRound(now, fx)
	default:
		p.propose(next, now, fx)
	}
}

// result returns the version that the key has after the Paxos rounds.
func (p *proposer) result() *coord.Version {
	if p.round.proposal.Exists() {
		return &p.round.proposal
	}
	return &p.round.found
}

// hint requests hints for the replicas that have missed the result of a successful operation.
func (p *proposer) hint(fx *Effects) {
	if p.err != nil {
		return
	}
	if missed := p.missed() &^ p.hinted; missed != 0 {
		p.hinted |= missed
		fx.missed = missed
		fx.version = p.result()
		fx.committed = true
	}
}

// missed returns the replicas that may lack the key's final version, or none if that version's value is unknown.
func (p *proposer) missed() Set {
	r := &p.round
	if r.proposal.Exists() {
		return r.proposals.tally.no
	}
	if p.applied == noAttempt {
		// The operation has changed nothing, and owes hints only if the final version is its own earlier proposal.
		if r.found.Compare(&p.earlier.version.Head) == 0 {
			return p.earlier.missedBy
		}
		return 0
	}

	// An earlier attempt took effect. Every replica that has not shown the final version may have missed the change.
	var missed Set
	for i := range p.Targets {
		if r.hasValue && r.heads[i].Compare(&r.found.Head) < 0 {
			missed = missed.With(i)
		}
	}
	return missed
}

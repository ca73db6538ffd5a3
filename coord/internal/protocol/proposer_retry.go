package protocol

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// lose ends a Paxos round in which too few replicas have promised or accepted. what names the phase q in an error.
func (p *proposer) lose(q *quorumCall, what string, now Instant, fx *Effects) {
	if preempted, busy, above := q.preempted(); preempted {
		p.above = max(p.above, above)
		// A busy replica rejects even a ballot that is high enough, so a greater lead would not help there.
		if !busy {
			p.lead = nextLead(p.lead)
		}
		p.backOff(now, fx)
		return
	}

	// Nobody competes, so another round helps only if unreachable replicas come back.
	p.release(fx)
	waiting := p.awaitReplicas(q, now)
	if !waiting {
		p.fail(q.quorumError(what, p.ReplicaPlan))
	}
}

// exceed abandons a Paxos round whose ballot is not above the timestamp. The next round follows at once.
func (p *proposer) exceed(timestamp int64, now Instant, fx *Effects) {
	p.release(fx)
	p.above = max(p.above, timestamp)
	p.pauseUntil(now)
}

// backOff pauses with exponential backoff and jitter, so that competing proposers do not livelock.
func (p *proposer) backOff(now Instant, fx *Effects) {
	p.release(fx)
	p.lostRounds++
	p.pauseUntil(now.Add(backoffPause(p.ballot.Timestamp, p.roundTrip, p.lostRounds)))
}

// backoffPause returns the pause after a round that was lost with a ballot.
func backoffPause(ballot int64, roundTrip time.Duration, lostRounds int) time.Duration {
	// The jitter is a multiplicative hash of the ballot, so that the state machine stays deterministic.
	jitter := (uint64(ballot) * 0x9e3779b97f4a7c15) >> 24
	exponential := roundTrip << min(lostRounds, maxBackoff)
	limit := max(maxPause, holdTrips*roundTrip)
	return time.Duration(jitter) % min(exponential, limit)
}

// nextLead returns the lead of a ballot after one with the given lead was too low (see firstLead).
func nextLead(lead time.Duration) time.Duration { return min(max(2*lead, firstLead), maxLead) }

// pauseUntil leaves the current Paxos round, and schedules the next.
func (p *proposer) pauseUntil(next Instant) {
	p.stage = proposerPaused
	p.resumeAt = next
}

// release tells the replicas that no proposal follows, so that other proposers can prepare the key at once.
func (p *proposer) release(fx *Effects) {
	if p.round.proposal.Exists() {
		return // The proposal ends the replicas' wait.
	}
	p.released = p.ballot.Ballot()
	for i := range p.round.promised.all() {
		fx.call(coord.CallRelease, 0, phaseRelease, i)
	}
	p.round.promised = 0
}

// restart begins another round with the replicas of a newer ring, because both phases must use the same ring.
func (p *proposer) restart(now Instant, fx *Effects) {
	p.round.ringChanged = true

	// These sets hold indexes into the former ring's replicas, so hints and releases would go to the wrong nodes.
	p.round.proposals = quorumCall{}
	p.round.promised = 0
	p.earlier.missedBy = 0
	p.transfer.inFlight = 0

	if p.running() {
		p.beginRound(now, fx)
	}
}

// running reports whether the proposer is in a round, or between two. Otherwise it has not begun, has ended, or waits
// for the idempotency record.
func (p *proposer) running() bool { return p.stage != proposerIdle && p.stage < proposerDecided }

// wakeAt returns when wake must be called next.
func (p *proposer) wakeAt() Instant {
	switch {
	case p.stage == proposerEnded:
		return Never
	case p.outdated:
		return p.deadline
	case p.retry.waits():
		return min(p.deadline, p.retry.pollAt)
	case p.running():
		return min(p.deadline, p.resumeAt)
	}
	return p.deadline
}

// wake acts on the timer that is due, if any.
func (p *proposer) wake(now Instant, fx *Effects) {
	switch {
	case p.stage == proposerEnded:
	case now >= p.deadline:
		p.expire()
	case p.outdated:
		// A replica knows a newer ring, so no Paxos round begins until the restart with that ring.
	case p.retry.waits():
		if now >= p.retry.pollAt {
			p.retry.endPause()
			p.beginRound(now, fx)
		}
	case p.running() && now >= p.resumeAt:
		p.resume(now, fx)
	}
}

// resume continues after a pause between rounds, or after the responses of a round have not come in time.
func (p *proposer) resume(now Instant, fx *Effects) {
	r := &p.round
	switch {
	case p.stage == proposerPaused:
		p.beginRound(now, fx)

	// Asking another replica is cheaper than a new round. The first wait for promises is only one round trip, so
	// hedge extends it even if nobody is left to ask.
	case p.stage == proposerPreparing && (!r.hedged || r.prepares.hedgeTargets() != 0):
		p.hedge(now, fx)
	case p.stage == proposerFetching && p.unaskedHolders() != 0:
		p.fetch(now, fx)
		fx.markHedge()

	// Some replicas have rejected the ballot and others are silent. A higher ballot can win without the silent ones.
	case p.stage == proposerPreparing && r.prepares.contested():
		p.lose(&r.prepares, "prepare a change", now, fx)
	case p.stage == proposerProposing && r.proposals.contested():
		p.lose(&r.proposals, "change", now, fx)

	// Messages were lost or replicas are slow. With a fixed timeout, slow replicas could never finish a round.
	default:
		p.timeout *= 2
		p.beginRound(now, fx)
	}
}

// hedge asks one more replica for a promise, if an unasked replica is left, and decides how much longer to wait.
func (p *proposer) hedge(now Instant, fx *Effects) {
	prepares := &p.round.prepares
	p.round.hedged = true
	i, ok := prepares.askHedge()
	if ok {
		p.sendPrepare(i, fx)
		fx.markHedge()
	}

	switch {
	case prepares.contested():
		// A replica that has rejected this ballot may accept the next, so the wait is short.
		p.resumeAt = now.Add(2 * p.roundTrip)
	case prepares.hedgeTargets() != 0:
		p.resumeAt = nextHedge(now, p.roundTrip)
	default:
		p.resumeAt = now.Add(p.timeout)
	}
}

// expire ends the operation because there is no time for another Paxos round. The error names the likeliest cause:
// a slow fetch, replicas that did not vote, or contention.
func (p *proposer) expire() {
	// Failed fetches count as unanswered, because a fetch may time out just before the proposer.
	fetches := &p.round.fetches
	unanswered := p.transfer.inFlight | fetches.tally.no
	// After lost rounds, a fetch is to blame only if it has been under way for long.
	fetchHadTime := p.lostRounds == 0 || p.transfer.began.Add(RequestStragglerWait) <= p.deadline
	if unanswered != 0 && fetchHadTime && p.stage <= proposerFetching {
		fetches.asked = unanswered
		fetches.expired = true
		p.fail(fetches.quorumError("fetch the value to change", p.ReplicaPlan))
		return
	}

	for _, q := range []*quorumCall{&p.round.prepares, &p.round.proposals} {
		preempted, _, _ := q.preempted()
		lacksQuorum := q.asked != 0 && q.tally.verdict() != won
		if lacksQuorum && !preempted {
			q.expired = true
			p.fail(q.quorumError("change", p.ReplicaPlan))
			return
		}
	}

	p.fail(fmt.Errorf("%w: too many rounds were preempted", coord.ErrContention))
}

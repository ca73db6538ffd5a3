package protocol

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// lose ends a Paxos round in which too few replicas have promised or accepted.
func (c *proposer) lose(q *quorumCall, what string, now Instant, fx *Effects) {
	preempted, busy, above := q.preempted()
	if preempted {
		c.above = max(c.above, above)
		if !busy {
			c.lead = min(max(2*c.lead, firstLead), maxLead)
		}
		c.backOff(now, fx)
		return
	}
	c.release(fx)
	if !c.awaitsReplicas(q, now) { // The operation fails, unless it may wait for unreachable replicas to come back.
		c.fail(q.shortfall(what, c.ReplicaPlan))
	}
}

// exceed abandons a Paxos round whose ballot is not above the timestamp. The next round follows without a pause, but
// in a separate event, because all calls in one Effects carry the same ballot.
func (c *proposer) exceed(timestamp int64, now Instant, fx *Effects) {
	c.release(fx)
	c.above = max(c.above, timestamp)
	c.stage, c.resumeAt = proposerPaused, now
}

// backOff pauses with exponential backoff and jitter, so that competing proposers do not livelock.
func (c *proposer) backOff(now Instant, fx *Effects) {
	c.release(fx)
	c.stage = proposerPaused
	c.lost++
	spread := uint64(c.ballot.Timestamp) * 0x9e3779b97f4a7c15 >> 24
	longest := min(c.roundTrip<<min(c.lost, maxBackoff), max(maxPause, holdTrips*c.roundTrip))
	c.resumeAt = now.Add(time.Duration(spread) % longest)
}

// release tells the replicas to give up this Paxos round's ballot, so that other proposers can prepare the key at once.
func (c *proposer) release(fx *Effects) {
	for ; c.waiting != 0; c.waiting = c.waiting.without(c.waiting.first()) {
		fx.call(coord.CallRelease, 0, phaseRelease, c.waiting.first())
	}
}

// restart begins another round with the replicas of a newer ring, because both phases must use the same ring.
func (c *proposer) restart(now Instant, fx *Effects) {
	c.stale = true
	c.proposals, c.rejected, c.waiting = quorumCall{}, 0, 0 // These sets hold indexes into the former ring's replicas.
	c.transfer.inFlight = 0
	if c.stage < proposerDecided && c.stage != proposerIdle {
		c.round(now, fx)
	}
}

func (c *proposer) wakeAt() Instant {
	switch {
	case c.stage == proposerEnded:
		return Never
	case c.outdated:
		return c.deadline
	case c.retry.waits():
		return min(c.deadline, c.retry.pollAt)
	case c.stage >= proposerDecided || c.stage == proposerIdle:
		return c.deadline
	}
	return min(c.deadline, c.resumeAt)
}

func (c *proposer) wake(now Instant, fx *Effects) {
	switch {
	case c.stage == proposerEnded:
	case now >= c.deadline:
		c.expire()
	case c.outdated: // A replica knows a newer ring, so no Paxos round begins until the restart with that ring.
	case c.retry.waits():
		if c.retry.polls(now) {
			c.round(now, fx)
		}
	case now < c.resumeAt || c.stage >= proposerDecided || c.stage == proposerIdle:
	case c.stage == proposerPreparing && (!c.hedged || c.prepares.reserves() != 0):
		c.hedge(now, fx)
	case c.stage == proposerPreparing && c.prepares.contested():
		c.lose(&c.prepares, "prepare a change", now, fx)
	case c.stage == proposerProposing && c.proposals.contested():
		c.lose(&c.proposals, "change", now, fx)
	case c.stage == proposerFetching && c.unaskedHolders() != 0:
		c.fetch(now, fx)
		fx.hedged()
	case c.stage == proposerPaused:
		c.round(now, fx)
	default: // Too few replicas have responded in time, so a new Paxos round begins, with twice the timeout.
		c.silence *= 2
		c.round(now, fx)
	}
}

// hedge asks one more replica for a promise, if an unasked replica is left.
func (c *proposer) hedge(now Instant, fx *Effects) {
	c.hedged = true
	if i, ok := c.prepares.hedge(); ok {
		c.ask(i, fx)
		fx.hedged()
	}
	switch {
	case c.prepares.contested():
		c.resumeAt = now.Add(2 * c.roundTrip)
	case c.prepares.reserves() != 0:
		c.resumeAt = nextHedge(now, c.roundTrip)
	default:
		c.resumeAt = now.Add(c.silence)
	}
}

// expire ends the operation because there is no time for another Paxos round.
func (c *proposer) expire() {
	// A lost round does not explain the failure if a fetch has been under way for long.
	slow := c.lost == 0 || c.transfer.began.Add(RequestStragglerWait) <= c.deadline
	unanswered := c.transfer.inFlight | c.transfer.fetches.tally.no // A fetch may time out just before the proposer.
	if q := &c.transfer.fetches; unanswered != 0 && slow && c.stage <= proposerFetching {
		q.asked, q.expired = unanswered, true
		c.fail(q.shortfall("fetch the value to change", c.ReplicaPlan))
		return
	}
	for _, q := range []*quorumCall{&c.prepares, &c.proposals} {
		if preempted, _, _ := q.preempted(); !preempted && q.asked != 0 && q.tally.verdict() != won {
			q.expired = true
			c.fail(q.shortfall("change", c.ReplicaPlan))
			return
		}
	}
	c.fail(fmt.Errorf("%w: too many rounds were preempted", coord.ErrContention))
}

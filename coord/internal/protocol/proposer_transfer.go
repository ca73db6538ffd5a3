package protocol

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// valueTransfer tracks the calls of a proposer that carry a large value. The usual round trip says nothing about how
// long such a call takes. So a fetch outlasts its Paxos round, and serves any later round that finds the same version.
type valueTransfer struct {
	fetches  quorumCall    // fetches has the replicas whose fetch has failed in the current round.
	inFlight Set           // inFlight are the replicas that have yet to respond to a fetch of any round.
	fetched  coord.Version // fetched is the highest version that a fetch has returned.
	began    Instant       // began is when the last proposal, or the first of the fetches in flight, was sent.
	longest  time.Duration // longest is the longest time that a large value has needed.
}

// maxTransferHold limits how much longer a proposer of a large value blocks the key if the proposer dies.
const maxTransferHold = time.Second

// isLarge reports whether a version's value is too large to come with a Paxos promise.
func isLarge(v *coord.Version) bool { return len(v.Value) > coord.ShortValueBytes }

// arrived records that a large value has reached its receiver.
func (t *valueTransfer) arrived(now Instant) {
	t.longest = max(t.longest, time.Duration(now-t.began))
}

// hold returns how much longer replicas should reject other ballots, so that a round can fetch and propose the value.
func (t *valueTransfer) hold() time.Duration { return min(2*t.longest, maxTransferHold) }

// holders returns the replicas that have returned the highest version (c.found) in this round.
func (c *proposer) holders() (holders Set) {
	for i := range c.Targets {
		if c.heads[i].Compare(&c.found.Head) == 0 {
			holders = holders.With(i)
		}
	}
	return holders
}

// unaskedHolders returns the holders that may still be asked for the value.
func (c *proposer) unaskedHolders() Set {
	return c.holders() &^ c.transfer.inFlight &^ c.transfer.fetches.tally.no
}

// fetch asks one more replica for the value of the highest version (c.found), or waits for those that were asked.
func (c *proposer) fetch(now Instant, fx *Effects) {
	t := &c.transfer
	c.resumeAt = now.Add(max(c.silence, min(RequestStragglerWait, time.Duration(c.deadline-now)/minRounds)))
	switch unasked := c.unaskedHolders(); {
	case unasked != 0:
		if t.inFlight == 0 {
			t.began = now
		}
		t.inFlight = t.inFlight.With(unasked.first())
		fx.call(coord.CallRead, 0, phaseFound, unasked.first())
	case c.holders()&t.inFlight == 0:
		c.backOff(now, fx)
	}
}

// fetchReply processes replica i's response to a fetch of this round, or of an earlier one.
func (c *proposer) fetchReply(i int, held *coord.Version, err error, now Instant, fx *Effects) {
	t := &c.transfer
	t.inFlight = t.inFlight.without(i)
	if err == nil && held.Compare(&t.fetched.Head) > 0 && isLarge(held) {
		t.fetched = *held
		t.arrived(now)
	}
	switch {
	case c.stage != proposerFetching:
	case err != nil:
		t.fetches.fail(i, err)
		c.fetch(now, fx)
	case held.Compare(&c.found.Head) == 0:
		c.found.TakeValue(held)
		c.valued = true
		c.decide(now, fx)
	default: // The replica's version has changed, so a new Paxos round must begin.
		c.exceed(held.Timestamp, now, fx)
	}
}

// timeProposal measures a response to the proposal of a large value. Once a replica has rejected the ballot, the other
// replicas get only as much time again.
func (c *proposer) timeProposal(now Instant) {
	if !isLarge(&c.version) {
		return
	}
	c.transfer.arrived(now)
	if c.proposals.contested() {
		c.resumeAt = min(c.resumeAt, now.Add(c.silence+c.transfer.longest))
	}
}

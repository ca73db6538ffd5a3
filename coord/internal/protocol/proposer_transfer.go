package protocol

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// valueTransfer tracks the calls of a proposer that carry a large value. The expected round trip says nothing about how
// long such a call takes. So a fetch outlasts its Paxos round, and serves any later round that finds the same version.
type valueTransfer struct {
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

// holders returns the replicas that have returned the highest version in this round.
func (p *proposer) holders() (holders Set) {
	for i := range p.Targets {
		if p.round.heads[i].Compare(&p.round.found.Head) == 0 {
			holders = holders.With(i)
		}
	}
	return holders
}

// unaskedHolders returns the holders that may still be asked for the value.
func (p *proposer) unaskedHolders() Set {
	return p.holders() &^ p.transfer.inFlight &^ p.round.fetches.tally.no
}

// fetch asks one more replica for the value of the highest version found, or waits for those that were asked.
func (p *proposer) fetch(now Instant, fx *Effects) {
	// A large value may need longer than the round's timeout, but the wait must leave time for further rounds.
	transferTime := min(RequestStragglerWait, time.Duration(p.deadline-now)/minRounds)
	p.stage = proposerFetching
	p.resumeAt = now.Add(max(p.timeout, transferTime))

	t := &p.transfer
	unasked := p.unaskedHolders()
	if unasked == 0 {
		if p.holders()&t.inFlight == 0 {
			p.backOff(now, fx) // Every holder has failed, so only a new round can find a value.
		}
		return
	}

	if t.inFlight == 0 {
		t.began = now
	}
	t.inFlight = t.inFlight.With(unasked.first())
	fx.call(coord.CallRead, 0, phaseFound, unasked.first())
}

// fetchReply processes replica i's response to a fetch of this round, or of an earlier one.
func (p *proposer) fetchReply(i int, held *coord.Version, err error, now Instant, fx *Effects) {
	// A large value is kept even if its round is over. Otherwise a fetch that is slower than a round would never help.
	t := &p.transfer
	t.inFlight = t.inFlight.without(i)
	if err == nil && held.Compare(&t.fetched.Head) > 0 && isLarge(held) {
		t.fetched = *held
		t.arrived(now)
	}
	if p.stage != proposerFetching {
		return
	}

	switch {
	case err != nil:
		p.round.fetches.fail(i, err)
		p.fetch(now, fx)
	case held.Compare(&p.round.found.Head) == 0:
		p.round.takeValue(held)
		p.decide(now, fx)
	default:
		// The value belongs to another version than the promises have shown, so this round cannot build on it.
		p.exceed(held.Timestamp, now, fx)
	}
}

// timeProposal measures a response to the proposal of a large value. Once a replica has rejected the ballot, the other
// replicas get only as much time again.
func (p *proposer) timeProposal(now Instant) {
	if !isLarge(&p.round.proposal) {
		return
	}
	p.transfer.arrived(now)
	if p.round.proposals.contested() {
		p.resumeAt = min(p.resumeAt, now.Add(p.timeout+p.transfer.longest))
	}
}

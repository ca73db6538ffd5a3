package protocol

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// beginRound starts a Paxos round with a new ballot.
func (p *proposer) beginRound(now Instant, fx *Effects) {
	// A round needs two round trips. If the deadline cut it short, its proposal would be left in doubt.
	if now.Add(2*p.roundTrip) > p.deadline {
		p.expire()
		return
	}
	if len(p.attempts) >= maxAttempts {
		// Each attempt may still take effect, and so must be remembered. The limit bounds that list.
		p.failInDoubt(fmt.Errorf("%w: %d attempts got no response", coord.ErrNoQuorum, len(p.attempts)))
		return
	}

	// Every ballot is checked, because a later round may cross a fence that the first round was below.
	p.ballot, p.intent = p.hlc.issue(p.token, p.keyspace, p.key, p.above+int64(p.lead), nil, false)
	// Beyond the fence, replicas may have dropped the stamped key, so a retry could pass for a new request.
	if p.fenced() {
		p.fail(coord.ErrLateStamp)
		return
	}

	// The new round may find the last proposal. It then needs no fetch, and knows which replicas need hints.
	if p.round.proposal.Exists() {
		p.earlier.version = p.round.proposal
		p.earlier.missedBy = p.round.proposals.tally.no
	}

	passed := p.hlc.passed(p.hlc.wall())
	p.round = round{passed: passed, hasValue: true} // No version is found yet, so there is no value to fetch.
	p.round.prepares.open(p.Targets, p.quorums(coord.Quorum))
	p.round.fetches.open(p.Targets, p.anyReplica())

	p.stage = proposerPreparing
	p.resumeAt = now.Add(p.roundTrip)
	p.prepare(now, fx)
}

// fenced reports whether a request must not use the ballot for its stamped key.
func (p *proposer) fenced() bool {
	u, ok := p.chooser.(*Update)
	return ok && outsideFence(u.requests[0].Request.Fence, p.ballot.Timestamp)
}

// outsideFence reports whether a stamped key that ends at fence must not get a ballot. Above the fence, replicas may
// have dropped the key. Far below, the stamp is from the future, and its key would stay for long. 0 is no fence.
func outsideFence(fence, ballot int64) bool {
	left := time.Duration(fence - ballot)
	return fence != 0 && (left < 0 || left > 2*coord.StampLife)
}

// prepare asks as many replicas for promises as a quorum still needs, or ends the round if too few are left.
func (p *proposer) prepare(now Instant, fx *Effects) {
	prepares := &p.round.prepares
	// After a split vote, each rival would hold up the others with its promises while it waited for the same replica.
	if prepares.tally.verdict() == lost || prepares.splitVote(p.Targets) {
		p.lose(prepares, "prepare a change", now, fx)
		return
	}
	for {
		i, ok := prepares.askNeeded()
		if !ok {
			return
		}
		p.sendPrepare(i, fx)
	}
}

// sendPrepare asks replica i to promise the ballot, and to hold off other proposers until the proposal can arrive.
func (p *proposer) sendPrepare(i int, fx *Effects) {
	fx.call(coord.CallPrepare, p.intent, PhasePrepare, i)
	fx.hold = holdTrips*p.roundTrip + p.transfer.hold()
	fx.repeats = p.read.repeats
	fx.asks = p.asks
}

// prepareReply processes replica i's promise, or its failure to give one.
func (p *proposer) prepareReply(i int, resp *Response, now Instant, fx *Effects) {
	prepares := &p.round.prepares
	if resp.Err != nil {
		prepares.fail(i, resp.Err)
		// A replica that has rejected this ballot may accept the next, so a silent replica is not worth a long wait.
		if prepares.contested() {
			p.resumeAt = min(p.resumeAt, now.Add(2*p.roundTrip))
		}
		p.prepare(now, fx)
		return
	}

	p.admitted = p.admitted || resp.Admitted
	p.round.addPromise(i, resp)
	if prepares.tally.verdict() == won {
		p.promised(now, fx)
	}
}

// addPromise records the promise of replica i, and the version that came with it.
func (r *round) addPromise(i int, resp *Response) {
	held := resp.Held
	r.prepares.tally.ack(i)
	r.promised = r.promised.With(i)
	r.heads[i] = held.Head
	r.undecided = max(r.undecided, resp.Undecided)
	r.oldestPriority = r.oldestPriority.Older(resp.Priority)

	// A promise omits a large value. An absent key, a tombstone and a stripped version have no value to omit.
	hasValue := resp.Valued || !held.Exists() || held.Tombstone || held.Stripped
	order := held.Compare(&r.found.Head)
	switch {
	case order > 0:
		r.found = *held
		r.hasValue = hasValue
		r.age = resp.Age
	case order == 0:
		// A version is at least as old as its oldest copy. A stripped copy shows that the value has expired, and
		// so takes precedence over a copy that still has the bytes.
		r.age = max(r.age, resp.Age)
		if held.Stripped || (hasValue && !r.hasValue) {
			r.takeValue(held)
		}
	}
}

// takeValue completes the highest version found with the value from another copy of that version.
func (r *round) takeValue(from *coord.Version) {
	r.found.TakeValue(from)
	r.hasValue = true
}

// committed reports whether a quorum, or more if the level asks for more, holds exactly the highest version found.
func (p *proposer) committed() bool {
	if !p.round.found.Exists() {
		return true
	}
	t := tally{quorums: p.quorums(max(p.level, coord.Quorum)), yes: p.holders()}
	return t.verdict() == won
}

// errBeyondHistory ends an operation whose proposal is older than all changes in the key's coord.History.
var errBeyondHistory = fmt.Errorf("%w: the change got no response, and other clients have changed the key since",
	coord.ErrNoQuorum)

// decide chooses what the Paxos round proposes, after a majority has promised the round's ballot. If the choice needs
// a value that must be fetched, decide runs again when the value has arrived.
func (p *proposer) decide(now Instant, fx *Effects) {
	p.completeFound()
	found := &p.round.found

	// The ballot must win by its timestamp, not only by the writer id, as a lease's fencing token is the timestamp.
	if found.Timestamp >= p.ballot.Timestamp {
		p.exceed(found.Timestamp, now, fx)
		return
	}

	// Another proposer may have completed an attempt that seemed lost. Repeating that change would apply it twice.
	p.applied = noAttempt
	for i := range p.attempts {
		switch found.Fate(&p.attempts[i]) {
		case coord.FateApplied:
			p.applied = i
		case coord.FateUnknown:
			p.failInDoubt(errBeyondHistory)
			return
		}
	}

	// An idempotency record names one version. It can take another only when the first can never take effect.
	// An open attempt may still be on a minority, so this round only voids it.
	p.decision.voiding = p.decision.mustRecord && p.hasOpenAttempt()
	if len(p.attempts) == 0 {
		// A decision is recorded before it is proposed, and a ring change in between leaves it unproposed. This round
		// decides anew, so its decision must be recorded again. A recorded decision that was proposed is instead
		// either applied or voided, and no new one is made.
		p.decision.recorded = false
	}

	// Neither case makes a new change. An applied attempt only needs the version found to be committed. Committing that
	// version under this higher ballot also voids an open attempt. The Update then retracts the attempt from the
	// record, and begins again.
	if p.applied != noAttempt || p.decision.voiding {
		p.commitFound(now, fx)
		return
	}
	p.runChooser(now, fx)
}

// completeFound adds what the operation knew before this round to what the promises have shown.
func (p *proposer) completeFound() {
	r := &p.round

	// The read's version counts as one more response to the prepare, which Paxos allows. The replica that returned it
	// may have the only copy of a write at level coord.One.
	if r.found.Compare(&p.read.found.Head) < 0 {
		r.found = p.read.found
		r.hasValue = true
	}

	// A large value that an earlier round has fetched or proposed need not be fetched again.
	if !r.hasValue && r.found.Compare(&p.transfer.fetched.Head) == 0 {
		r.takeValue(&p.transfer.fetched)
	}
	if !r.hasValue && r.found.Compare(&p.earlier.version.Head) == 0 {
		r.takeValue(&p.earlier.version)
	}
}

// hasOpenAttempt reports whether a change was proposed that has not taken effect. Such a change may be on a minority,
// and can still take effect until a higher ballot is committed.
func (p *proposer) hasOpenAttempt() bool { return p.applied == noAttempt && len(p.attempts) > 0 }

// runChooser asks the operation what becomes of the version found, and carries that out.
func (p *proposer) runChooser(now Instant, fx *Effects) {
	if !p.round.hasValue && p.chooser.needsValue() {
		p.fetch(now, fx)
		return
	}

	next, how := p.chooser.choose(&p.round.found, p.ballot.Ballot())
	switch how {
	case keepVersion:
		p.commitFound(now, fx)
	case changeLock:
		p.proposeFound(next.Lock, now, fx)
	case changeValue:
		p.proposeChange(&next, now, fx)
	case changeNamed:
		p.changes = true
		p.propose(next, now, fx)
	}
}

// proposeChange completes the changed version next and proposes it, unless the idempotency record must have it first.
func (p *proposer) proposeChange(next *coord.Version, now Instant, fx *Effects) {
	p.changes = true
	// A version from a backup keeps its vector clock, which gives it its place among the changes (coord.Head.Origin).
	if !p.read.restores {
		next.Clock = p.nextClock(next.Clock)
	}

	// If a replica had the version before the record, a retry would not know of it, and would make a second change.
	if p.decision.mustRecord {
		next.Timestamp = p.ballot.Timestamp
		next.Writer = p.ballot.Writer
		p.decision.next = *next
		p.stage = proposerDecided
		return
	}
	p.propose(*next, now, fx)
}

// commitFound continues a round that makes no change. The operation's response relies on the version found, so that
// version is proposed again if it could be lost, or if a change under a lower ballot could still replace it.
func (p *proposer) commitFound(now Instant, fx *Effects) {
	if p.hasOpenAttempt() || !p.committed() || p.mayBeExtended() {
		p.proposeFound(p.round.found.Lock, now, fx)
		return
	}
	p.finish()
	p.release(fx)
}

// proposeFound proposes the content of the version found again, with the given lock. Clients see no new change.
func (p *proposer) proposeFound(lock *coord.Lock, now Instant, fx *Effects) {
	ends := p.mustEnd()
	if !p.round.hasValue && !ends {
		p.fetch(now, fx)
		return
	}

	found := &p.round.found
	again := *found
	if ends {
		again = found.Ended()
	}
	again.History = found.Repeated()
	again.Lock = lock
	if !found.Exists() {
		again.Tombstone = true // Otherwise the proposal would create the key, with an empty value.
	}

	p.changes = false
	p.propose(again, now, fx)
}

// nextClock returns the vector clock of the version to be proposed. own is the clock that the version already has if
// the version is sent again. The result includes own.
func (p *proposer) nextClock(own coord.Clock) coord.Clock {
	id := p.ballot.Writer.ID
	found := p.round.found.Clock
	counter := max(p.ballot.Clock.Counter(id), found.Counter(id)+1, own.Counter(id))
	return found.Join(own).With(id, counter, p.ballot.Timestamp)
}

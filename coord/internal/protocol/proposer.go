package protocol

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// proposer changes a key depending on what it finds, or makes sure that what it finds
// is committed. It is a part of three state machines: updates, writes that were preempted by
// an update, and reads that were. Like them it does no I/O.
//
//	preparing -> [fetching ->] proposing -> ended
//	    ^------------ paused <------'
//
// Each key is an instance of Paxos without a leader (Lamport, "Paxos Made Simple", 2001).
// A round picks a ballot, which a majority promises to defend against lower ones. The
// replicas return what they hold. The round proposes one version under its ballot: a
// changed one, or the one that it found. If others are faster, another round follows.
// As in CASPaxos (Rystsov, 2018), there is no log: the register is the state.
//
// The invariant: a change is accepted only on top of the version that its function saw.
// If P (ballot 5) and Q (ballot 6) both find a counter at 10, a majority has promised 6
// and rejects P's proposal. P's next round finds Q's 11, and proposes 12. Before that, P
// looks for its earlier proposal in the version's history, because Q may have adopted it.
type proposer struct {
	*ReplicaPlan
	hlc     *HLC
	chooser chooser

	stage     proposerStage
	deadline  Instant
	roundTrip time.Duration // how long a replica usually needs for a response at most
	resumeAt  Instant       // when a pause ends, or a round that got no responses
	silence   time.Duration // how long the next round waits for responses
	hedged    bool

	ballot coord.Head   // of the round, with the next counter of its writer
	intent coord.Intent // of its prepares
	above  int64        // the highest timestamp that the next ballot must exceed
	lead   time.Duration
	lost   int // rounds that others have won

	prepares  quorumCall
	waiting   Set                    // replicas that have promised, and wait for the proposal
	heads     [MaxTargets]coord.Head // what replicas have returned in this round
	found     coord.Version          // the highest of these
	valued    bool                   // the value of found is known
	age       time.Duration          // how long a replica has held found
	fetches   quorumCall
	proposals quorumCall
	version   coord.Version // proposed in this round
	earlier   coord.Version // proposed in the last round that proposed something
	rejected  Set           // replicas that rejected it then
	hinted    Set           // targets that a hint was created for

	// seen is a version that a replica was seen to hold. It counts as one more response to each
	// prepare, which Paxos allows. It may be the only copy of a write at level one.
	seen coord.Version
	// restores is set if the chosen version comes from a backup. It keeps its clock, and
	// with it its place among the changes of the key (see coord.Head.Origin).
	restores bool

	// attempts are the changes that were sent and whose effect is unknown.
	attempts []coord.Head
	applied  int  // the index of the attempt that took effect, or -1
	changes  bool // the round proposes a change, not what it found

	// hold is set if an idempotency record must contain a decision before it is carried
	// out. The owner then calls proceed.
	hold    bool
	next    coord.Version // to be proposed by proceed; it may not exist
	cleared bool          // the record contains the decision
	stale   bool          // the ring has changed since the decision
	ending  bool          // the round makes sure that the attempts can never take effect

	outcome coord.Outcome
	err     error // why it has failed
}

type proposerStage uint8

const (
	proposerIdle proposerStage = iota
	proposerPaused
	proposerPreparing
	proposerFetching
	proposerProposing
	proposerDecided // and waits for proceed
	proposerVoid    // the attempts can never take effect; the owner begins again
	proposerEnded
)

// chooser decides what a round proposes.
type chooser interface {
	// needsValue reports whether choose depends on the value that was found.
	needsValue() bool
	// choose returns a version with the content and history that the key should have,
	// or false if the key should stay as it was found.
	choose(found *coord.Version, ballot coord.Ballot) (next coord.Version, changed bool)
}

const (
	// firstLead is how far a ballot is ahead after the first rejection. Plain writes could
	// otherwise be faster again and again.
	firstLead = 2 * time.Millisecond
	maxLead   = 100 * time.Millisecond
	// maxBackoff limits pauses to 2^maxBackoff usual round trips.
	maxBackoff = 5
	// firstSilence is how many usual round trips a round waits for responses before
	// another one begins.
	firstSilence = 8
	// minRounds is how many usual round trips fit into the time of an operation at least.
	minRounds = 8
	// holdTrips is how many usual round trips a replica rejects other ballots as busy.
	holdTrips   = 3
	maxAttempts = 16
)

// begin starts the first round.
func (c *proposer) begin(now Instant, fx *Effects) {
	c.applied, c.next, c.ending = -1, coord.Version{}, false
	// Slow replicas must not keep the operation from trying at all.
	c.roundTrip = max(min(c.roundTrip, time.Duration(c.deadline-now)/minRounds), time.Millisecond)
	c.silence = firstSilence * c.roundTrip
	c.round(now, fx)
}

// round starts a round with a new ballot.
func (c *proposer) round(now Instant, fx *Effects) {
	if now.Add(2*c.roundTrip) > c.deadline {
		c.expire()
		return
	}
	if len(c.attempts) >= maxAttempts {
		c.doubt(fmt.Errorf("%w: %d attempts got no response", coord.ErrNoQuorum, len(c.attempts)))
		return
	}
	c.ballot, c.intent = c.hlc.issue(c.token, c.keyspace, c.key, c.above+int64(c.lead), nil, false)
	if c.version.Exists() {
		c.earlier, c.rejected = c.version, c.proposals.tally.no
	}
	c.stage, c.hedged = proposerPreparing, false
	c.heads, c.found, c.valued, c.age, c.version = [MaxTargets]coord.Head{}, coord.Version{}, true, 0, coord.Version{}
	c.proposals, c.waiting, c.stale = quorumCall{}, 0, false
	c.prepares.open(c.Targets, c.at(coord.Quorum))
	c.fetches.open(c.Targets, groups{{voters: FirstN(len(c.Targets)), need: 1}})
	c.resumeAt = now.Add(c.roundTrip)
	c.prepare(now, fx)
}

func (c *proposer) prepare(now Instant, fx *Effects) {
	if c.prepares.tally.verdict() == lost {
		c.lose(&c.prepares, "prepare a change", now, fx)
		return
	}
	for {
		i, ok := c.prepares.next()
		if !ok {
			return
		}
		c.ask(i, fx)
	}
}

func (c *proposer) ask(i int, fx *Effects) {
	fx.call(coord.CallPrepare, c.intent, PhasePrepare, i)
	fx.hold = holdTrips * c.roundTrip
}

// lose ends a round in which too few replicas agree.
func (c *proposer) lose(q *quorumCall, what string, now Instant, fx *Effects) {
	outbid, busy, above := q.preempted()
	if outbid {
		c.above = max(c.above, above)
		if !busy {
			c.lead = min(max(2*c.lead, firstLead), maxLead)
		}
		c.backOff(now, fx)
		return
	}
	c.release(fx)
	if !c.awaitsReplicas(q, now) { // otherwise the retry window wakes it
		c.fail(q.shortfall(what, c.ReplicaPlan))
	}
}

// exceed ends a round whose ballot is not above a timestamp. The next one follows without a
// pause, but as an event of its own, because all calls of one event carry the same ballot.
func (c *proposer) exceed(timestamp int64, now Instant, fx *Effects) {
	c.release(fx)
	c.above = max(c.above, timestamp)
	c.stage, c.resumeAt = proposerPaused, now
}

// backOff waits with exponential backoff and jitter, so that competing proposers do not
// livelock.
func (c *proposer) backOff(now Instant, fx *Effects) {
	c.release(fx)
	c.stage = proposerPaused
	c.lost++
	spread := uint64(c.ballot.Timestamp) * 0x9e3779b97f4a7c15 >> 24
	c.resumeAt = now.Add(time.Duration(spread) % (c.roundTrip << min(c.lost, maxBackoff)))
}

// reply processes a finished call.
func (c *proposer) reply(p Phase, i int, a Response, now Instant, fx *Effects) {
	held, err := a.Held, a.Err
	switch {
	case p != phaseFound && a.Sent != c.ballot.Ballot(): // of an earlier round
	case p == PhasePrepare && c.stage == proposerPreparing:
		if err != nil {
			c.prepares.fail(i, err)
			c.prepare(now, fx)
			return
		}
		c.meet(i, held, a.Valued, a.Age)
		c.prepares.tally.ack(i)
		c.waiting = c.waiting.With(i)
		if c.prepares.tally.verdict() == won {
			c.decide(now, fx)
		}
	case p == phaseFound && c.stage == proposerFetching:
		switch {
		case err == nil && held.Compare(&c.found.Head) == 0:
			c.found.Value, c.valued = held.Value, true
			c.decide(now, fx)
		case err == nil: // it has a newer one by now
			c.exceed(held.Timestamp, now, fx)
		default:
			c.fetches.fail(i, err)
			c.fetch(now, fx)
		}
	case p == PhasePropose && c.stage >= proposerProposing: // a late failure still needs a hint
		switch {
		case err != nil:
			c.proposals.fail(i, err)
		case held.Compare(&c.version.Head) < 0:
			c.proposals.fail(i, fmt.Errorf("%w: it returned an older version than it was given", coord.ErrReplicaUnavailable))
		default:
			c.proposals.tally.ack(i)
		}
		if c.stage == proposerProposing {
			c.conclude(now, fx)
		}
	}
}

// meet records what replica i holds.
func (c *proposer) meet(i int, held *coord.Version, valued bool, age time.Duration) {
	c.heads[i] = held.Head
	valued = valued || !held.Exists() || held.Tombstone
	switch order := held.Compare(&c.found.Head); {
	case order > 0:
		c.found, c.valued, c.age = *held, valued, age
	case order == 0:
		c.age = max(c.age, age)
		if valued && !c.valued {
			c.found.Value, c.valued = held.Value, true
		}
	}
}

// committed reports whether as many replicas as the level needs, and at least a quorum, hold
// exactly what was found.
func (c *proposer) committed() bool {
	if mutant.Planted == mutant.RefusesUnsettled || !c.found.Exists() {
		return true
	}
	t := tally{groups: c.at(max(c.level, coord.Quorum))}
	for i := range c.Targets {
		if c.heads[i].Compare(&c.found.Head) == 0 {
			t.ack(i)
		}
	}
	return t.verdict() == won
}

// decide acts on what a majority has returned.
func (c *proposer) decide(now Instant, fx *Effects) {
	if c.found.Compare(&c.seen.Head) < 0 && mutant.Planted != mutant.LoserStays {
		c.found, c.valued = c.seen, true
	}
	if !c.valued && c.found.Compare(&c.earlier.Head) == 0 {
		c.found.Value, c.valued = c.earlier.Value, true
	}
	if c.found.Timestamp >= c.ballot.Timestamp && mutant.Planted != mutant.SameToken && mutant.Planted != mutant.BallotBelowHeld {
		// Only the writers differ. The fencing token of a lease is a timestamp.
		c.exceed(c.found.Timestamp, now, fx)
		return
	}
	c.applied = -1
	for i := range c.attempts {
		switch c.fate(&c.attempts[i]) {
		case coord.FateApplied:
			c.applied = i
		case coord.FateUnknown:
			c.doubt(fmt.Errorf("%w: the change got no answer, and other clients have changed the key since", coord.ErrNoQuorum))
			return
		}
	}
	c.ending = c.hold && c.applied < 0 && len(c.attempts) > 0
	if len(c.attempts) == 0 {
		c.cleared = false // what the record contains was not sent
	}
	if c.applied < 0 && !c.ending {
		if !c.valued && c.chooser.needsValue() {
			c.stage = proposerFetching
			c.fetch(now, fx)
			return
		}
		next, changed := c.chooser.choose(&c.found, c.ballot.Ballot())
		if changed {
			c.changes = true
			if !c.restores {
				next.Clock = c.count(next.Clock)
			}
			if c.hold {
				next.Timestamp, next.Writer = c.ballot.Timestamp, c.ballot.Writer
				c.next, c.stage = next, proposerDecided
				return
			}
			c.propose(next, now, fx)
			return
		}
	}
	// A lost attempt could still take effect, until a higher ballot is committed.
	settled := c.applied >= 0 || len(c.attempts) == 0 || mutant.Planted == mutant.RefusesBare
	if settled && c.committed() {
		c.finish()
		c.release(fx)
		return
	}
	if !c.valued {
		c.stage = proposerFetching
		c.fetch(now, fx)
		return
	}
	c.changes = false
	again := c.found
	again.History = c.found.Repeated()
	if !c.found.Exists() {
		again.Tombstone = true
	}
	c.propose(again, now, fx)
}

// count returns the clock of the version to be proposed. A version that is sent again keeps
// what its own clock counts.
func (c *proposer) count(own coord.Clock) coord.Clock {
	id := c.ballot.Writer.ID
	counter := max(c.ballot.Clock.Counter(id), c.found.Clock.Counter(id)+1, own.Counter(id))
	return c.found.Clock.Join(own).With(id, counter, c.ballot.Timestamp)
}

// release lets others prepare the key at once.
func (c *proposer) release(fx *Effects) {
	for ; c.waiting != 0; c.waiting = c.waiting.without(c.waiting.first()) {
		fx.call(coord.CallRelease, 0, phaseRelease, c.waiting.first())
	}
}

func (c *proposer) fate(attempt *coord.Head) coord.Fate {
	switch fate := c.found.Fate(attempt); {
	case mutant.Planted == mutant.ForgetsAttempts && attempt.History != nil,
		mutant.Planted == mutant.WritesAgain && attempt.History == nil,
		mutant.Planted == mutant.Guesses && fate == coord.FateUnknown:
		return coord.FateLost
	default:
		return fate
	}
}

// fetch asks one holder of the version that was found for its value.
func (c *proposer) fetch(now Instant, fx *Effects) {
	for i := range c.Targets {
		if c.heads[i].Compare(&c.found.Head) == 0 && !c.fetches.asked.has(i) && !c.fetches.tally.no.has(i) {
			c.fetches.asked = c.fetches.asked.With(i)
			fx.call(coord.CallRead, 0, phaseFound, i)
			return
		}
	}
	if c.fetches.outstanding() == 0 {
		c.backOff(now, fx)
	}
}

// propose sends a version under the ballot of the round.
func (c *proposer) propose(next coord.Version, now Instant, fx *Effects) {
	next.Timestamp, next.Writer = c.ballot.Timestamp, c.ballot.Writer
	c.proposals.open(c.Targets, c.at(max(c.level, coord.Quorum))) // one is not enough
	if c.proposals.tally.verdict() == lost {
		// Nothing is sent, because it could not succeed.
		c.stage, c.resumeAt = proposerPaused, c.deadline
		c.lose(&c.proposals, "change", now, fx)
		return
	}
	c.version, c.waiting = next, 0
	if c.changes && len(next.History.Updates) > 0 {
		c.attempts = append(c.attempts, next.Head)
	}
	c.stage = proposerProposing
	c.resumeAt = now.Add(c.silence)
	for i := range c.Targets {
		if c.Targets[i].Down == nil {
			c.proposals.asked = c.proposals.asked.With(i)
			fx.call(coord.CallApply, coord.IntentPropose, PhasePropose, i)
		}
	}
}

// conclude ends the round if its proposal is decided.
func (c *proposer) conclude(now Instant, fx *Effects) {
	switch c.proposals.tally.verdict() {
	case won:
		c.finish()
	case lost:
		c.lose(&c.proposals, "change", now, fx)
	}
}

// finish ends the operation, or leaves the rest to its owner.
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

// proceed runs the decision that was held.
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

// restart begins another round with the replicas of a newer ring, because both phases
// must use the same ring.
func (c *proposer) restart(now Instant, fx *Effects) {
	c.stale = true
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
	case c.outdated: // the newer ring may have other replicas
	case c.retry.waits():
		if c.retry.polls(now) {
			c.round(now, fx)
		}
	case now < c.resumeAt || c.stage >= proposerDecided || c.stage == proposerIdle:
	case c.stage == proposerPreparing && !c.hedged:
		c.hedged = true
		c.resumeAt = now.Add(c.silence)
		if i, ok := c.prepares.spare(); ok {
			c.ask(i, fx)
			fx.hedged()
		}
	case c.stage == proposerPaused:
		c.round(now, fx)
	default: // too many replicas are silent
		c.silence *= 2
		c.round(now, fx)
	}
}

// result returns the version that the key has after the operation.
func (c *proposer) result() *coord.Version {
	if c.version.Exists() {
		return &c.version
	}
	return &c.found
}

// hint requests hints for the replicas that have missed the result of an operation that has
// ended.
func (c *proposer) hint(fx *Effects) {
	if c.err != nil {
		return
	}
	if missed := c.missed() &^ c.hinted; missed != 0 {
		c.hinted |= missed
		fx.missed, fx.version, fx.committed = missed, c.result(), true
	}
}

// missed returns the replicas that may lack the result, if its value is known.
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

// outgoing returns the version that a call of a phase carries.
func (c *proposer) outgoing(p Phase) *coord.Version {
	if p == PhasePropose {
		return &c.version
	}
	return &coord.Version{Head: coord.Head{Timestamp: c.ballot.Timestamp, Writer: c.ballot.Writer}}
}

// expire ends the operation because there is no time for another round.
func (c *proposer) expire() {
	for _, q := range []*quorumCall{&c.prepares, &c.proposals} {
		if outbid, _, _ := q.preempted(); !outbid && q.asked != 0 && q.tally.verdict() != won {
			q.expired = true
			c.fail(q.shortfall("change", c.ReplicaPlan))
			return
		}
	}
	c.fail(fmt.Errorf("%w: too many rounds were preempted", coord.ErrContention))
}

// fail ends the operation with an error. It is in doubt if a change was sent.
func (c *proposer) fail(err error) {
	c.stage, c.outcome, c.err = proposerEnded, coord.NotApplied, err
	if len(c.attempts) > 0 {
		c.outcome = coord.InDoubt
	}
}

func (c *proposer) doubt(err error) {
	c.stage, c.outcome, c.err = proposerEnded, coord.InDoubt, err
}

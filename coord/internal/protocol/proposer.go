package protocol

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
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
	undecided int64                  // the highest that replicas have returned, see coord.Call.Undecided
	claimed   coord.Priority         // the oldest that they have returned
	began     time.Time              // the round, by the wall clock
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
	repeats  bool // the chooser never changes the key
	// judged is when a read judges expiry. The clock may have been set back since.
	judged time.Time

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
	// choose decides what becomes of the key. Next has the content, history and lock that it should have.
	choose(found *coord.Version, ballot coord.Ballot) (next coord.Version, how choice)
}

type choice uint8

const (
	keepVersion choice = iota
	changeValue
	// changeLock uses only the lock of the chosen version. The round proposes what it has found with
	// that lock. It is no attempt, because repeating it does no harm.
	changeLock
)

const (
	// firstLead is how far a ballot is ahead after the first rejection. Plain writes could
	// otherwise be faster again and again.
	firstLead = 2 * time.Millisecond
	maxLead   = 100 * time.Millisecond
	// maxBackoff limits pauses to 2^maxBackoff usual round trips.
	maxBackoff = 5
	// maxPause limits them further, unless a round takes about as long. An overloaded replica
	// makes round trips look long, and a few pauses would then use up the operation's time.
	maxPause = 200 * time.Millisecond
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

// reply processes a finished call.
func (c *proposer) reply(p Phase, i int, a Response, now Instant, fx *Effects) {
	held, err := a.Held, a.Err
	switch {
	case p != phaseFound && a.Sent != c.ballot.Ballot(): // of an earlier round
	case p == PhasePrepare && c.stage == proposerPreparing:
		if err != nil {
			c.prepares.fail(i, err)
			if c.prepares.contested() { // giving up a prepare is cheaper than waiting for a silent replica
				c.resumeAt = min(c.resumeAt, now.Add(2*c.roundTrip))
			}
			c.prepare(now, fx)
			return
		}
		c.meet(i, held, a.Valued, a.Age)
		c.undecided, c.claimed = max(c.undecided, a.Undecided), c.claimed.Older(a.Priority)
		c.prepares.tally.ack(i)
		c.waiting = c.waiting.With(i)
		if c.prepares.tally.verdict() == won {
			c.decide(now, fx)
		}
	case p == phaseFound && c.stage == proposerFetching:
		switch {
		case err == nil && held.Compare(&c.found.Head) == 0:
			c.found.TakeValue(held)
			c.valued = true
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

// outgoing returns the version that a call of a phase carries.
func (c *proposer) outgoing(p Phase) *coord.Version {
	if p == PhasePropose {
		return &c.version
	}
	return &coord.Version{Head: coord.Head{Timestamp: c.ballot.Timestamp, Writer: c.ballot.Writer}}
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

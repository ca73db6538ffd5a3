package protocol

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// proposer changes a key depending on the key's current version, or makes sure that the current version is
// committed. Every Update contains a proposer. A Write or Read creates a proposer after an update has preempted the
// operation. A proposer does no I/O.
//
//	preparing -> [fetching ->] proposing -> ended
//	    ^------------ paused <------'
//
// Each key is an instance of Paxos without a leader (Lamport, "Paxos Made Simple", 2001). A round picks a ballot,
// and a majority promises to reject lower ballots. Each of these replicas returns the version that it holds. The
// round proposes one version under the ballot: a changed version, or the highest version found. If other proposers
// are faster, another round follows. As in CASPaxos (Rystsov, 2018), there is no log: the register is the state.
//
// The invariant: a change is accepted only on top of the version that the change's function saw. If P (ballot 5) and
// Q (ballot 6) both find a counter at 10, a majority has promised 6 and rejects P's proposal. P's next round finds
// Q's 11, and proposes 12. Before that, P looks for its earlier proposal in the version's history, because Q may have
// adopted that proposal.
type proposer struct {
	*ReplicaPlan
	hlc     *HLC
	chooser chooser

	stage     proposerStage
	deadline  Instant
	roundTrip time.Duration // roundTrip is the longest time that a replica usually needs for a response.
	resumeAt  Instant       // resumeAt is when a pause ends, or when a round stops waiting for responses.
	silence   time.Duration // silence is how long a round waits for responses before another round begins.
	hedged    bool

	ballot coord.Head   // ballot is the round's ballot, with the next vector clock counter of the writer.
	intent coord.Intent // intent is sent with the round's prepare calls.
	above  int64        // The next ballot must exceed the timestamp in above.
	lead   time.Duration
	lost   int // lost counts the rounds that other proposers have won.

	prepares       quorumCall
	waiting        Set                    // waiting are the replicas that have promised, and wait for the proposal.
	heads          [MaxTargets]coord.Head // heads are the versions that replicas have returned in this round.
	found          coord.Version          // found is the highest version in heads.
	valued         bool                   // valued is set if the value of found is known.
	age            time.Duration          // age is the longest time for which a replica has held found.
	undecided      int64                  // undecided is the highest coord.Call.Undecided in this round.
	oldestPriority coord.Priority         // oldestPriority is the oldest priority that replicas have returned in this round.
	began          time.Time              // began is when the round began, by the wall clock.
	fetches        quorumCall
	proposals      quorumCall
	version        coord.Version // version is what this round has proposed.
	earlier        coord.Version // earlier is the last version that an earlier round has proposed.
	rejected       Set           // rejected are the replicas that did not accept earlier.
	hinted         Set           // hinted are the targets that a hint was created for.

	// seen is a version that a replica held before the first round. The version counts as one more response to each
	// prepare, which Paxos allows. That replica may have the only copy of a write at level one.
	seen coord.Version
	// restores is set if the chosen version comes from a backup. Such a version keeps its vector clock, which
	// determines the version's place among the changes of the key (see coord.Head.Origin).
	restores bool
	repeats  bool // repeats is set if the chooser never changes the key.
	// judged is the time at which a read judges expiry. The wall clock may have been set back since.
	judged time.Time

	// attempts are the changes that were sent and whose effect is unknown.
	attempts []coord.Head
	applied  int  // applied is the index of the attempt that took effect, or -1.
	changes  bool // changes is set if the round proposes a change rather than found again.

	// hold is set if an idempotency record must contain each decision before the decision is carried out. The owning
	// Update stores the decision, and then calls proceed.
	hold    bool
	next    coord.Version // next is the version that proceed proposes, or zero if the decision changes nothing.
	cleared bool          // cleared is set if the idempotency record contains the decision.
	stale   bool          // stale is set if the ring has changed since the decision.
	ending  bool          // ending is set if the round makes sure that the attempts can never take effect.

	outcome coord.Outcome
	err     error
}

type proposerStage uint8

const (
	proposerIdle proposerStage = iota
	proposerPaused
	proposerPreparing
	proposerFetching
	proposerProposing
	proposerDecided // The decision is made, and the proposer waits for proceed.
	proposerVoid    // The attempts can never take effect, so the owning Update begins again.
	proposerEnded
)

// chooser decides what a round proposes.
type chooser interface {
	// needsValue reports whether choose depends on the value that was found.
	needsValue() bool
	// choose decides what becomes of the key. next has the content, history and lock that the key should have.
	choose(found *coord.Version, ballot coord.Ballot) (next coord.Version, how choice)
}

type choice uint8

const (
	keepVersion choice = iota
	changeValue
	// changeLock uses only the lock of the chosen version: the round proposes the found version with that lock.
	// The proposal does not count as an attempt, because repeating a change of the lock does no harm.
	changeLock
)

const (
	// firstLead is how far the next ballot's timestamp jumps ahead after the first rejection. Without a lead, plain
	// writes could overtake the proposer again and again. The lead doubles up to maxLead.
	firstLead = 2 * time.Millisecond
	maxLead   = 100 * time.Millisecond
	// maxBackoff limits pauses to 2^maxBackoff usual round trips.
	maxBackoff = 5
	// maxPause also limits the pauses between rounds, unless a round takes about as long. An overloaded replica
	// makes round trips look long, and a few pauses would then use up the operation's time.
	maxPause = 200 * time.Millisecond
	// firstSilence is how many usual round trips the first round waits for responses before another round begins.
	firstSilence = 8
	// minRounds caps the estimate of a round trip, so that this many round trips fit into the operation's time.
	minRounds = 8
	// holdTrips is for how many usual round trips a replica that has promised rejects other ballots as busy.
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
	case p != phaseFound && a.Sent != c.ballot.Ballot(): // The response belongs to an earlier round.
	case p == PhasePrepare && c.stage == proposerPreparing:
		if err != nil {
			c.prepares.fail(i, err)
			if c.prepares.contested() { // Giving up a prepare is cheaper than waiting for a silent replica.
				c.resumeAt = min(c.resumeAt, now.Add(2*c.roundTrip))
			}
			c.prepare(now, fx)
			return
		}
		c.meet(i, held, a.Valued, a.Age)
		c.undecided, c.oldestPriority = max(c.undecided, a.Undecided), c.oldestPriority.Older(a.Priority)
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
		case err == nil: // The replica holds a newer version by now.
			c.exceed(held.Timestamp, now, fx)
		default:
			c.fetches.fail(i, err)
			c.fetch(now, fx)
		}
	case p == PhasePropose && c.stage >= proposerProposing: // A late failure still needs a hint.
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

// fail ends the operation with an error. The outcome is in doubt if a change was sent.
func (c *proposer) fail(err error) {
	c.stage, c.outcome, c.err = proposerEnded, coord.NotApplied, err
	if len(c.attempts) > 0 {
		c.outcome = coord.InDoubt
	}
}

func (c *proposer) doubt(err error) {
	c.stage, c.outcome, c.err = proposerEnded, coord.InDoubt, err
}

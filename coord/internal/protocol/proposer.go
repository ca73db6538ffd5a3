package protocol

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// proposer changes a key depending on the key's current version, or makes sure that the current version is committed.
// Every Update contains a proposer. A Write or Read creates a proposer after replicas have rejected the operation
// because of a Paxos promise. A proposer does no I/O.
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
	resumeAt  Instant       // resumeAt is when a backoff ends, or when a Paxos round stops waiting for responses.
	silence   time.Duration // silence is how long a Paxos round waits for responses before another round begins.
	hedged    bool

	ballot coord.Head   // ballot is the Paxos round's ballot, with this coordinator's next vector clock counter.
	intent coord.Intent // intent tells replicas whether to check the ballot against their clocks.
	above  int64        // The next Paxos ballot must exceed this timestamp.
	lead   time.Duration
	lost   int // lost counts the Paxos rounds that competing proposers have won.

	prepares       quorumCall
	waiting        Set                    // waiting are the replicas that promised this Paxos ballot and await a proposal.
	heads          [MaxTargets]coord.Head // heads[i] is the version, without the value, that replica i returned in this Paxos round.
	found          coord.Version          // found is the highest version that replicas have returned in this Paxos round.
	valued         bool                   // valued is set once the value of the highest version (c.found) is known.
	age            time.Duration          // age is the longest time for which a replica has held the highest version (c.found).
	undecided      int64                  // undecided is the highest ballot timestamp that a replica promised to an unfinished change.
	oldestPriority coord.Priority         // oldestPriority is the claim on the key (coord.Priority) of the oldest waiting request.
	began          time.Time              // began is when the current Paxos round began, by the wall clock.
	transfer       valueTransfer
	proposals      quorumCall
	version        coord.Version // version is what the current Paxos round has proposed.
	earlier        coord.Version // earlier is the last version that one of this proposer's earlier Paxos rounds has proposed.
	rejected       Set           // rejected are the replicas that did not accept an earlier round's proposal (c.earlier).
	hinted         Set           // hinted are the replicas for which hinted handoff of the result was already requested.

	// seen is a version that a replica held before the first Paxos round. The version counts as one more response to
	// each prepare, which Paxos allows. That replica may have the only copy of a write at level coord.One.
	seen coord.Version
	// restores is set if the version to propose comes from a backup. Such a version keeps its vector clock, which
	// determines the version's place among the changes of the key (see coord.Head.Origin).
	restores bool
	repeats  bool // repeats is set if the operation at most proposes the key's current version again.
	// judged is the time at which a read has checked the value's expiry. The wall clock may have been set back since.
	judged time.Time

	// attempts are the changes that earlier Paxos rounds have proposed, and that may or may not have taken effect.
	attempts []coord.Head
	applied  int  // applied is the index of the earlier proposal (c.attempts) that took effect, or -1.
	changes  bool // changes is set if the Paxos round proposes a change, rather than the key's current version again.

	// hold is set if the idempotency record must store what the update will propose or respond, before that happens.
	// The owning Update stores this decision, and then calls proceed.
	hold    bool
	next    coord.Version // next is the version to propose once the idempotency record has it, or zero for no change.
	cleared bool          // cleared is set if the idempotency record contains what the update will propose or respond.
	stale   bool          // stale is set if the ring has changed since the version to propose (c.next) was chosen.
	ending  bool          // ending is set if the Paxos round only ensures that earlier proposals never take effect.

	outcome coord.Outcome
	err     error
}

type proposerStage uint8

const (
	proposerIdle proposerStage = iota
	proposerPaused
	proposerPreparing
	proposerAtGate
	proposerFetching
	proposerProposing
	proposerDecided // The proposer waits until the idempotency record has stored the chosen result.
	proposerVoid    // The changes sent so far can never take effect, so the owning Update begins again.
	proposerEnded
)

// chooser decides what a Paxos round proposes, given the key's current version.
type chooser interface {
	// needsValue reports whether choose depends on the key's current value.
	needsValue() bool
	// choose decides what becomes of the key. next has the content, history and lock that the key should have.
	choose(found *coord.Version, ballot coord.Ballot) (next coord.Version, how choice)
}

type choice uint8

const (
	keepVersion choice = iota
	changeValue
	// changeLock proposes the key's current version with the transaction lock of the version that choose has returned.
	// The proposal is not tracked in proposer.attempts, because repeating a change of the lock does no harm.
	changeLock
)

const (
	// firstLead is how far a proposer sets its next ballot's timestamp ahead after the first rejection. Otherwise
	// unconditional writes could overtake the proposer again and again. The lead doubles up to maxLead.
	firstLead = 2 * time.Millisecond
	maxLead   = 100 * time.Millisecond
	// maxBackoff limits the pause between Paxos rounds to 2^maxBackoff usual round trips.
	maxBackoff = 5
	// maxPause limits the pause between Paxos rounds, unless a round takes about as long. An overloaded replica
	// makes round trips look long, and a few pauses would then use up the operation's time.
	maxPause = 200 * time.Millisecond
	// firstSilence is how many usual round trips the first Paxos round waits for responses before another begins.
	firstSilence = 8
	// minRounds caps the estimate of a round trip, so that this many round trips fit into the operation's time.
	minRounds = 8
	// holdTrips is for how many usual round trips a replica that has promised a Paxos ballot rejects other ballots.
	holdTrips   = 3
	maxAttempts = 16
)

// begin starts the first Paxos round.
func (c *proposer) begin(now Instant, fx *Effects) {
	c.applied, c.next, c.ending = -1, coord.Version{}, false
	// The round-trip estimate is capped, or slow replicas would leave no time for several Paxos rounds.
	c.roundTrip = max(min(c.roundTrip, time.Duration(c.deadline-now)/minRounds), time.Millisecond)
	c.silence = firstSilence * c.roundTrip
	c.round(now, fx)
}

// reply processes replica i's response to a call of a Paxos round.
func (c *proposer) reply(p Phase, i int, a Response, now Instant, fx *Effects) {
	held, err := a.Held, a.Err
	switch {
	case p != phaseFound && a.Sent != c.ballot.Ballot(): // A response to an earlier Paxos round is ignored.
	case p == PhasePrepare && c.stage == proposerPreparing:
		if err != nil {
			c.prepares.fail(i, err)
			// Once a replica has refused the ballot, the Paxos round waits at most two more round trips for the others.
			if c.prepares.contested() {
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
			c.promised(now, fx)
		}
	case p == phaseFound:
		c.fetchReply(i, held, err, now, fx)
	case p == PhasePropose && c.stage >= proposerProposing: // Replies count even after the round, so failed replicas get hints.
		switch {
		case err != nil:
			c.proposals.fail(i, err)
		case held.Compare(&c.version.Head) < 0:
			c.proposals.fail(i, fmt.Errorf("%w: it returned an older version than it was given",
				coord.ErrReplicaUnavailable))
		default:
			c.proposals.tally.ack(i)
		}
		if c.stage == proposerProposing {
			c.timeProposal(now)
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

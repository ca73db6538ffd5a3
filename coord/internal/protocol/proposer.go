package protocol

import (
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
	hlc       *HLC
	chooser   chooser
	deadline  Instant
	roundTrip time.Duration // roundTrip is the expected round trip, within which a healthy replica responds.
	read      precedingRead // read is zero unless the proposer continues a Read.

	asks     coord.NamedVersion // asks is the version about which each prepare asks, or zero.
	admitted bool               // admitted is set once a replica has admitted that version, in any round.

	stage    proposerStage
	resumeAt Instant      // resumeAt is when a backoff ends, or when the round stops waiting for responses.
	ballot   coord.Head   // ballot is the latest ballot, with this coordinator's next vector clock counter.
	intent   coord.Intent // intent tells replicas whether to check the ballot against their clocks.
	round    round

	// These fields carry what one round has learned to the next.
	above      int64         // above is the timestamp that the next ballot must exceed.
	lead       time.Duration // lead is the margin by which the next ballot exceeds that timestamp (see firstLead).
	lostRounds int           // lostRounds counts the rounds that ended in a backoff.
	timeout    time.Duration // timeout is how long a round waits for responses before another round begins.
	released   coord.Ballot  // released is the last ballot that was given up before it had a proposal.
	earlier    earlierProposal
	transfer   valueTransfer

	// attempts are the changes that were proposed so far, and that may or may not have taken effect.
	attempts []coord.Head
	applied  int  // applied is the index of the attempt that a later round found to have taken effect, or noAttempt.
	changes  bool // changes is set if the last proposal chosen is a change, and not the key's current version again.
	decision decision

	hinted  Set // hinted are the replicas for which hinted handoff of the result was already requested.
	outcome coord.Outcome
	err     error
}

// noAttempt is the value of proposer.applied while no attempt is known to have taken effect.
const noAttempt = -1

// round is the state of one Paxos round. Nothing in it is valid under another ballot, so a new round replaces it whole.
type round struct {
	passed      time.Time // passed is a time that all clocks had passed when the round began.
	ringChanged bool      // ringChanged is set if the promises came from the replicas of an older ring.

	prepares quorumCall
	hedged   bool // hedged is set once the promises have been late enough for a hedged call.
	promised Set  // promised are the replicas that have promised the ballot, and await a proposal or a release.

	// These fields sum up what the replicas have returned with their promises.
	heads          [MaxTargets]coord.Head // heads[i] is the version of replica i, without the value.
	found          coord.Version          // found is the highest version.
	hasValue       bool                   // hasValue is set if found includes its value, or has none to fetch.
	age            time.Duration          // age is the longest time for which a replica has held found.
	undecided      int64                  // undecided is the highest timestamp promised to an unfinished change.
	oldestPriority coord.Priority         // oldestPriority is the oldest waiting request's claim on the key.

	fetches   quorumCall    // fetches has the replicas that have failed to return the value of found.
	proposal  coord.Version // proposal is the version that the round has proposed, or zero.
	proposals quorumCall
}

// earlierProposal is the last proposal that a proposer has made before its current round.
type earlierProposal struct {
	version  coord.Version
	missedBy Set // missedBy are the replicas that rejected the version, or failed.
}

// precedingRead is what a Read passes to the proposer that continues it.
type precedingRead struct {
	// found is the highest version that the read has found, or zero if the read lacks the value.
	found    coord.Version
	restores bool      // restores is set if the read imports a version from a backup.
	repeats  bool      // repeats is set if the read at most proposes the key's current version again.
	wall     time.Time // wall is the time against which the read checks expiry.
}

// decision is what an update with an idempotency key will propose or respond. The idempotency record must have the
// decision first, so the proposer stops at proposerDecided. The Update stores the decision, and then calls proceed.
type decision struct {
	mustRecord bool          // mustRecord is set if the update has an idempotency key.
	next       coord.Version // next is the version to propose once the record has it, or zero for no change.
	recorded   bool          // recorded is set once the record has the decision.
	voiding    bool          // voiding is set if the round only ensures that the recorded version never takes effect.
}

// proposerStage is what a proposer waits for. Stages are compared, so their order matters.
type proposerStage uint8

const (
	proposerIdle proposerStage = iota
	proposerPaused
	proposerPreparing
	proposerAtGate // The round has its promises, and waits for Update.OpenGate.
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
	// changeNamed is changeValue for a version that has its vector clock already (see coord.Mutation.Name).
	changeNamed
	// changeLock proposes the key's current version with the transaction lock of the version that choose has returned.
	// The proposal is not tracked in proposer.attempts, because repeating a change of the lock does no harm.
	changeLock
)

const (
	// firstLead is how far a proposer sets its next ballot's timestamp ahead after the first rejection. Otherwise
	// unconditional writes could overtake the proposer again and again. The lead doubles up to maxLead.
	firstLead = 2 * time.Millisecond
	maxLead   = 100 * time.Millisecond
	// maxBackoff limits the pause between Paxos rounds to 2^maxBackoff expected round trips.
	maxBackoff = 5
	// maxPause limits the pause between Paxos rounds, unless a round takes about as long. An overloaded replica
	// makes round trips look long, and a few pauses would then use up the operation's time.
	maxPause = 200 * time.Millisecond
	// firstTimeoutTrips is how many expected round trips the first Paxos round waits for responses.
	firstTimeoutTrips = 8
	// minRounds caps the estimate of a round trip, so that this many round trips fit into the operation's time.
	minRounds = 8
	// holdTrips is for how many expected round trips a replica that has promised a Paxos ballot rejects other ballots.
	holdTrips = 3
	// maxAttempts is how many changes an operation proposes before it gives up.
	maxAttempts = 16
)

// begin starts the first Paxos round.
func (p *proposer) begin(now Instant, fx *Effects) {
	p.applied = noAttempt

	p.roundTrip = expectedRoundTrip(p.durableTrip, now, p.deadline)
	p.timeout = firstTimeoutTrips * p.roundTrip
	p.beginRound(now, fx)
}

// expectedRoundTrip caps an estimate of the round trip, or slow replicas would leave no time for several Paxos rounds.
func expectedRoundTrip(estimate time.Duration, now, deadline Instant) time.Duration {
	return max(min(estimate, time.Duration(deadline-now)/minRounds), time.Millisecond)
}

// reply processes replica i's response to a call of a Paxos round.
func (p *proposer) reply(phase Phase, i int, resp Response, now Instant, fx *Effects) {
	switch {
	case phase == phaseFound:
		// A fetch carries no ballot, and can serve a later round than its own.
		p.fetchReply(i, resp.Held, resp.Err, now, fx)
	case phase == PhasePrepare && resp.Sent == p.released:
		// This late promise would hold up all proposers, also the next round of this one.
		if resp.Err == nil {
			fx.call(coord.CallRelease, 0, phaseRelease, i)
		}
	case resp.Sent != p.ballot.Ballot():
		// A vote for an earlier ballot must not count towards this round's quorum.
	case phase == PhasePrepare && p.stage == proposerPreparing:
		p.prepareReply(i, &resp, now, fx)
	case phase == PhasePropose && p.stage >= proposerProposing:
		// These responses count even after the round has ended, so that a replica that fails late gets a hint.
		p.proposeReply(i, resp.Held, resp.Err, now, fx)
	}
}

// answer returns coord.UpdateResult.Answer, for an operation that has succeeded.
func (p *proposer) answer() coord.Fate {
	switch {
	case !p.asks.Exists():
		return coord.FateUnknown
	case p.admitted:
		return coord.FateApplied
	}
	return coord.FateLost
}

// outgoing returns the version that a call of a phase carries.
func (p *proposer) outgoing(phase Phase) *coord.Version {
	ballot := p.ballot.Ballot()
	switch phase {
	case PhasePropose:
		return &p.round.proposal
	case phaseRelease:
		ballot = p.released
	}
	return &coord.Version{Head: coord.Head{Timestamp: ballot.Timestamp, Writer: ballot.Writer}}
}

// fail ends the operation with an error. The outcome is in doubt if a change was sent.
func (p *proposer) fail(err error) {
	p.stage = proposerEnded
	p.err = err
	p.outcome = coord.NotApplied
	if len(p.attempts) > 0 {
		p.outcome = coord.InDoubt
	}
}

// failInDoubt ends the operation with an error, and reports that its change may have taken effect.
func (p *proposer) failInDoubt(err error) {
	p.fail(err)
	p.outcome = coord.InDoubt
}

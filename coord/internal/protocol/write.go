package protocol

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Write is the state machine of a write or delete. A Write takes no lock except the locks of the HLC.
//
//	gathering -> [waiting ->] [assigning ->] sending -> [contending ->] responded
//
// The idempotency record is reserved while the replicas' clocks are gathered.
// A version's identity never changes once the version was assigned or sent.
type Write struct {
	ReplicaPlan
	hlc         *HLC
	value       []byte
	delete      bool
	ttl         time.Duration
	idempotent  bool
	attempt     coord.AttemptID
	fingerprint coord.Fingerprint

	stage    writeStage
	deadline Instant
	hedgeAt  Instant // hedgeAt is when one more replica is asked for its version.
	hedges   *hedgeBudget
	overdue  bool // overdue lets the next hedged call ignore the limit on hedges, as a replica is silent.

	clocks         quorumCall
	clocksOK       bool
	seen           coord.Head // seen is the highest version that a replica has returned.
	lowWaterMark   int64      // lowWaterMark is the highest timestamp that replicas say a new version must exceed.
	joined         coord.Clock
	conflict       conflict       // conflict is a pair of concurrent versions that the write has seen, for coord.Events.
	oldestPriority coord.Priority // oldestPriority is the oldest waiting request's claim on the key (see Write.yields).
	since          coord.Since    // since is when the write first found its key claimed by a transaction, or 0.
	yielded        bool           // yielded is set if the write is delayed for a transaction that began earlier (see yields).

	owns    bool // owns is set if this try of the request holds the idempotency record, or has no idempotency key.
	retryAt Instant
	backoff time.Duration
	blind   bool        // blind is RecordArguments.Blind, and ends with the result of the first assignment.
	doneAt  coord.Level // doneAt is the consistency level that an earlier try has met, by the idempotency record.

	version    coord.Version
	intent     coord.Intent
	assignSent bool
	sends      quorumCall
	// sentBefore is set if the version was also sent to the replicas of an older ring, with an unknown result.
	sentBefore bool
	verdictAt  Instant   // verdictAt is when a failed write stops waiting to learn if all replicas rejected it, or 0.
	giveUp     countdown // giveUp limits the wait for other replicas after one rejected the write for a Paxos promise.
	hinted     Set       // hinted are the replicas for which hinted handoff of the write was already requested.
	duplicate  bool

	proposer *proposer // proposer is nil unless a Paxos promise has forced the write to run Paxos too.

	result coord.WriteResult
	// err is the write's error. With an idempotency key, err starts as WriteRequest.Rejection, which applies only if
	// no earlier try of the request has stored a version in the idempotency record.
	err error
}

type writeStage uint8

const (
	writeGathering writeStage = iota
	writeWaiting              // The write waits, because another try of the same request holds the idempotency record.
	writeAssigning
	writeSending
	writeContending // The write's proposer runs rounds of Paxos.
	writeResponded  // The write has its result, but calls that carry the new version may still be in flight.
)

// conflict is a pair of versions that were written without knowledge of each other.
type conflict struct{ winner, loser coord.Head }

func (c *conflict) note(x, y *coord.Head) {
	if !x.Exists() || !y.Exists() || x.Compare(y) == 0 || x.Clock.Compare(y.Clock) != coord.Concurrent {
		return
	}
	if x.Compare(y) < 0 {
		x, y = y, x
	}
	c.winner, c.loser = *x, *y
}

const (
	// A request whose idempotency record belongs to another attempt looks at the record again after recordPollMin,
	// and then after pauses that double up to recordPollMax. rejectionGrace is how long a failed write waits for
	// more rejections: if all replicas reject the version, the outcome is "not applied" instead of "in doubt".
	recordPollMin  = 5 * time.Millisecond
	recordPollMax  = 100 * time.Millisecond
	rejectionGrace = 50 * time.Millisecond
)

// Prepare sets up a zero Write whose ReplicaPlan is filled in. attempt is used only with an idempotency key.
func (w *Write) Prepare(env Environment, deadline Instant, req *coord.WriteRequest, attempt coord.AttemptID) {
	env.hedges.earn()
	w.hlc, w.hedges, w.deadline = env.hlc, env.hedges, deadline
	w.value, w.delete, w.ttl = req.Value, req.Delete, req.TTL
	if req.IdempotencyKey != "" {
		w.idempotent, w.fingerprint, w.attempt, w.err = true, fingerprintOf(*req), attempt, req.Rejection
		w.blind = req.Rejection == nil && w.level == coord.Quorum
	}
}

// Response returns the result of a write that has responded. The error is a *coord.WriteError.
func (w *Write) Response() (coord.WriteResult, error) { return w.result, w.err }

// Decided returns the write's version, and a pair of concurrent versions if any was seen. Each result may be zero.
func (w *Write) Decided() (version, winner, loser coord.Head) {
	return w.version.Head, w.conflict.winner, w.conflict.loser
}

// Start implements Machine.
func (w *Write) Start(now Instant, fx *Effects) {
	w.openClocks()
	w.openSends()
	w.owns = !w.idempotent
	w.retryAt = Never
	w.backoff = recordPollMin
	w.hedgeAt = now.Add(w.hedgeAfter)
	if w.idempotent {
		fx.Store = StepReserve
	}
	w.askClocks(now, fx)
}

// Restart continues with the replicas of a newer ring, which are already in w.ReplicaPlan. A phase counts responses
// of one ring only, so the current phase begins again. A version that was already issued is kept.
func (w *Write) Restart(now Instant, fx *Effects) {
	if w.stage == writeResponded {
		return
	}
	if w.stage == writeSending {
		w.sentBefore = true
	}
	if w.stage == writeContending {
		// Failures from before the ring changed must not lead to hints, because their indexes now mean other replicas.
		w.hinted = w.sends.tally.no
		w.proposer.restart(now, fx)
		w.settle(fx)
		return
	}
	w.openSends()
	if !w.clocksOK {
		w.openClocks()
	}
	switch w.stage {
	case writeGathering:
		if !w.clocksOK {
			w.hedgeAt, w.overdue = now.Add(w.hedgeAfter), false
			w.askClocks(now, fx)
		}
		w.proceed(now, fx)
	case writeSending:
		w.verdictAt, w.giveUp, w.hinted = 0, 0, 0
		w.send(now, fx)
	}
}

// phaseName returns "write" or "delete", for errors.
func (w *Write) phaseName() string {
	if w.delete {
		return "delete"
	}
	return "write"
}

// unsent returns the outcome of a write that has sent nothing to replicas. The outcome is "not applied", unless the
// idempotency record may have received the version, which a retry would then send.
func (w *Write) unsent() coord.Outcome {
	if w.assignSent {
		return coord.InDoubt
	}
	return coord.NotApplied
}

// Reply implements Machine.
func (w *Write) Reply(p Phase, i int, a Response, now Instant, fx *Effects) {
	switch p {
	case PhaseClocks:
		w.lowWaterMark = max(w.lowWaterMark, a.LowWaterMark)
		w.oldestPriority = w.oldestPriority.Older(a.Priority)
		w.clockReply(i, a.Held, a.Err, now, fx)
	case PhaseSend:
		w.sendReply(i, a.Held, a.Err, now, fx)
	default:
		w.proposer.reply(p, i, a, now, fx)
		w.settle(fx)
	}
}

func (w *Write) succeed(fx *Effects) {
	w.result = coord.WriteResult{
		Clock:     w.version.Clock,
		Replicas:  Needed(w.level, w.rf),
		Level:     w.level,
		Duplicate: w.duplicate,
		Change:    w.version.Change(),
	}
	w.stage = writeResponded
	fx.Respond = true
	w.hint(fx)
	if w.idempotent && w.doneAt < w.level {
		fx.Store = StepComplete
	}
}

func (w *Write) fail(outcome coord.Outcome, err error, fx *Effects) {
	w.err = coord.Failed(outcome, err)
	fx.Store = NoStep
	if w.idempotent && w.owns && !w.assignSent {
		fx.Store = StepRelease
	}
	w.stage = writeResponded
	fx.Respond = true
	w.hint(fx)
}

func (w *Write) outgoing(p Phase) *coord.Version {
	if p >= PhasePrepare {
		return w.proposer.outgoing(p)
	}
	return &w.version
}

// Responded implements Machine.
func (w *Write) Responded() bool { return w.stage == writeResponded }

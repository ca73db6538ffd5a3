package protocol

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// Write is the state machine of a write or delete. Its methods take events and
// return effects. It does no I/O, and takes no lock except that of the HLC.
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
	hedgeAt  Instant // when one more replica is asked for its clock
	hedges   *hedgeBudget
	overdue  bool // a replica is silent, so the next hedge needs no budget

	clocks       quorumCall
	clocksOK     bool
	seen         coord.Head // highest version that a replica returned
	lowWaterMark int64      // highest timestamp that replicas have dropped around the key
	joined       coord.Clock
	conflict     conflict       // highest pair of concurrent versions seen, for events
	claimed      coord.Priority // the oldest that replicas have returned since the write last yielded
	since        coord.Since    // set when it meets a claim
	yielded      bool           // to a claim, when it last knew the clocks

	owns    bool // the idempotency record belongs to this attempt, or none is needed
	retryAt Instant
	backoff time.Duration
	noted   coord.RecordState // state of the idempotency record when its version was adopted
	doneAt  coord.Level       // the level that this version had met by then

	version    coord.Version
	intent     coord.Intent
	assignSent bool
	sends      quorumCall
	// sentBefore is set if the version was also sent to the replicas of an
	// older ring, where its fate is unknown.
	sentBefore bool
	verdictAt  Instant   // when a lost write stops waiting for the last rejections; 0: not lost
	giveUp     countdown // ends the wait for silent replicas after one has preempted the version
	hinted     Set       // targets that a hint was created for
	duplicate  bool

	proposer *proposer // after an update has preempted the write

	result coord.WriteResult
	err    error
}

type writeStage uint8

const (
	writeGathering writeStage = iota
	writeWaiting              // another attempt holds the idempotency record
	writeAssigning
	writeSending
	writeContending // as a part of a conditional operation
	writeResponded  // calls of the sending stage may still be in flight
)

// conflict is a pair of versions that were written without knowledge of each
// other.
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
	// A waiting request looks at the idempotency record again after
	// recordPollMin, and then after pauses that double up to recordPollMax.
	// rejectionGrace is how long a failed write waits for more rejections, because
	// it is not applied if all replicas reject.
	recordPollMin  = 5 * time.Millisecond
	recordPollMax  = 100 * time.Millisecond
	rejectionGrace = 50 * time.Millisecond
)

// Prepare sets up a zero write whose replica plan is filled in. Attempt is used only
// if the request has an idempotency key.
func (w *Write) Prepare(env Environment, deadline Instant, req *coord.WriteRequest, attempt coord.AttemptID) {
	env.hedges.earn()
	w.hlc, w.hedges, w.deadline = env.hlc, env.hedges, deadline
	w.value, w.delete, w.ttl = req.Value, req.Delete, req.TTL
	if req.IdempotencyKey != "" {
		w.idempotent, w.fingerprint, w.attempt = true, fingerprintOf(*req), attempt
	}
}

// Response returns the result of a write that has responded. Its error is a
// *coord.WriteError.
func (w *Write) Response() (coord.WriteResult, error) { return w.result, w.err }

// Decided implements Machine.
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

// Restart continues with the replicas of a newer ring, which are already in
// the replica plan. A phase counts responses of one ring only, so the current phase
// begins again, with the same version if there is one.
func (w *Write) Restart(now Instant, fx *Effects) {
	if w.stage == writeResponded {
		return
	}
	if w.stage == writeSending {
		w.sentBefore = true
	}
	if w.stage == writeContending {
		// The failed sends are indexes into the former plan, so they must not become hints.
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

// unsent returns the outcome of a write that has sent nothing to replicas. It
// is not applied, unless an assignment was sent that may still take effect.
func (w *Write) unsent() coord.Outcome {
	if w.assignSent {
		return coord.InDoubt
	}
	return coord.NotApplied
}

// Reply processes a finished call.
func (w *Write) Reply(p Phase, i int, a Response, now Instant, fx *Effects) {
	switch p {
	case PhaseClocks:
		if mutant.Planted != mutant.LowWaterMarkIgnored {
			w.lowWaterMark = max(w.lowWaterMark, a.LowWaterMark)
		}
		w.claimed = w.claimed.Older(a.Priority)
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
	if w.idempotent && !(w.noted == coord.RecordDone && w.doneAt >= w.level) {
		fx.Store = StepComplete
		if mutant.Planted == mutant.AssignAfterSend {
			fx.Store = StepAssignVersion
		}
	}
}

func (w *Write) fail(outcome coord.Outcome, err error, fx *Effects) {
	if mutant.Planted == mutant.FailedNotApplied {
		outcome = coord.NotApplied
	}
	w.err = &coord.WriteError{Outcome: outcome, Err: err}
	fx.Store = NoStep
	if w.idempotent && w.owns && !w.assignSent {
		fx.Store = StepRelease
	}
	w.stage = writeResponded
	fx.Respond = true
	w.hint(fx)
}

// outgoing implements Machine.
func (w *Write) outgoing(p Phase) *coord.Version {
	if p >= PhasePrepare {
		return w.proposer.outgoing(p)
	}
	return &w.version
}

// Plan implements Machine.
func (w *Write) Plan() *ReplicaPlan { return &w.ReplicaPlan }

// Responded implements Machine.
func (w *Write) Responded() bool { return w.stage == writeResponded }

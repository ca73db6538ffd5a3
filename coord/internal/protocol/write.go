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
	hlc      *HLC
	hedges   *hedgeBudget
	deadline Instant
	value    []byte
	delete   bool
	ttl      time.Duration
	named    coord.NamedVersion // named is zero unless the request names its version (write_named.go).

	stage      writeStage
	idempotent bool // idempotent is set if the request has an idempotency key, and so uses record.
	record     writeRecord

	// The first phase asks which versions the replicas hold.
	clocks      quorumCall
	clocksKnown bool // clocksKnown is set once that phase has ended.
	hedging     hedgeTimer
	seen        seenVersions
	claims      claimWait

	// The second phase sends the new version.
	version coord.Version
	intent  coord.Intent
	sends   sendPhase
	// sentBefore is set if the version was also sent under an older ring or by a Gathering, with an unknown result.
	sentBefore bool
	proposer   *proposer // proposer is nil unless a Paxos promise has forced the write to run Paxos too.

	conflict conflict // conflict is a pair of concurrent versions that the write has seen, for coord.Events.
	result   coord.WriteResult
	err      error
}

type writeStage uint8

const (
	writeGathering writeStage = iota
	writeWaiting              // Another attempt of the same request holds the idempotency record.
	writeAssigning
	writeSending
	writeContending // The write's proposer runs rounds of Paxos.
	writeResponded  // The write has its result, but calls that carry the new version may still be in flight.
)

// conflict is a pair of versions that were written without knowledge of each other.
type conflict struct{ winner, loser coord.Head }

// note records x and y if they are concurrent versions.
func (c *conflict) note(x, y *coord.Head) {
	distinct := x.Exists() && y.Exists() && x.Compare(y) != 0
	if !distinct || x.Clock.Compare(y.Clock) != coord.Concurrent {
		return
	}
	if x.Compare(y) < 0 {
		x, y = y, x
	}
	c.winner = *x
	c.loser = *y
}

// Prepare sets up a zero Write whose ReplicaPlan is filled in. attempt is used only with an idempotency key.
func (w *Write) Prepare(env Environment, deadline Instant, req *coord.WriteRequest, attempt coord.AttemptID) {
	env.hedges.earn()
	w.hlc = env.hlc
	w.hedges = env.hedges
	w.deadline = deadline
	w.value = req.Value
	w.delete = req.Delete
	w.ttl = req.TTL
	w.named = req.Named

	if req.IdempotencyKey != "" {
		w.idempotent = true
		w.record = writeRecord{
			fingerprint: FingerprintOf(req),
			attempt:     attempt,
			rejection:   req.Rejection,
			// A rejected request assigns no version, so only a lookup can tell whether it is a retry.
			skipLookup: req.Rejection == nil && w.level == coord.Quorum,
			poll:       recordPoll{at: Never},
		}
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
	if w.sentBefore {
		w.send(now, fx)
		return
	}
	if w.idempotent {
		fx.Store = StepReserve
	}
	w.beginClocks(now, fx)
}

// Restart continues with the replicas of a newer ring, which are already in w.ReplicaPlan. A phase counts responses
// of one ring only, so the current phase begins again. A version that was already issued is kept.
func (w *Write) Restart(now Instant, fx *Effects) {
	if w.stage == writeResponded {
		return
	}
	if w.stage == writeContending {
		// Failures from before the ring changed must not lead to hints, because their indexes now mean other replicas.
		w.sends.hinted = w.sends.tally.no
		w.proposer.restart(now, fx)
		w.concludePaxos(fx)
		return
	}

	w.sends = sendPhase{}
	w.openSends()
	if !w.clocksKnown { // A first phase that has ended stays valid.
		w.openClocks()
	}

	// In the other stages, the write waits for its idempotency record, and continues when the store responds.
	switch w.stage {
	case writeGathering:
		if !w.clocksKnown {
			w.beginClocks(now, fx)
		}
		w.proceed(now, fx)
	case writeSending:
		// A former replica may have the version, so the write can no longer end as "not applied".
		w.sentBefore = true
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

// unsentOutcome returns the outcome of a write that has sent nothing to replicas. The outcome is "not applied",
// unless the idempotency record may have received the version, which a retry would then send.
func (w *Write) unsentOutcome() coord.Outcome {
	if w.record.mayHaveVersion {
		return coord.InDoubt
	}
	return coord.NotApplied
}

// Reply implements Machine.
func (w *Write) Reply(phase Phase, i int, resp Response, now Instant, fx *Effects) {
	switch phase {
	case PhaseClocks:
		w.seen.lowWaterMark = max(w.seen.lowWaterMark, resp.LowWaterMark)
		w.claims.oldest = w.claims.oldest.Older(resp.Priority)
		w.clockReply(i, resp.Held, resp.Err, now, fx)
	case PhaseSend:
		w.sendReply(i, resp.Held, resp.Err, now, fx)
	default:
		w.proposer.reply(phase, i, resp, now, fx)
		w.concludePaxos(fx)
	}
}

// resultOf returns the response to a write whose version enough replicas hold.
func (p *ReplicaPlan) resultOf(v *coord.Version) coord.WriteResult {
	return coord.WriteResult{
		Clock: v.Clock, Replicas: Needed(p.level, p.rf), Level: p.level, Change: v.Change(), Version: v.Head,
	}
}

func (w *Write) succeed(fx *Effects) {
	w.result = w.resultOf(&w.version)
	w.result.Duplicate = w.record.duplicate
	w.stage = writeResponded
	fx.Respond = true
	w.hint(fx)
	if w.idempotent && w.record.metLevel < w.level {
		fx.Store = StepComplete
	}
}

func (w *Write) fail(outcome coord.Outcome, err error, fx *Effects) {
	w.err = coord.Failed(outcome, err)

	// A reservation that this event has asked for is not made. One that exists is released, or a retry would have to
	// wait for it to expire. A record that may have the version must stay, so that a retry sends the same version.
	fx.Store = NoStep
	if w.record.reserved && !w.record.mayHaveVersion {
		fx.Store = StepRelease
	}

	w.stage = writeResponded
	fx.Respond = true
	w.hint(fx)
}

func (w *Write) outgoing(phase Phase) *coord.Version {
	if phase.isPaxos() {
		return w.proposer.outgoing(phase)
	}
	return &w.version
}

// Responded implements Machine.
func (w *Write) Responded() bool { return w.stage == writeResponded }

package protocol

import (
	"errors"
	"fmt"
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
	overdue  bool // the hedge budget was exhausted; the next hedge needs none

	clocks       quorumCall
	clocksOK     bool
	seen         coord.Head // highest version that a replica returned
	lowWaterMark int64      // highest timestamp that replicas have dropped around the key
	joined       coord.Clock
	conflict     conflict // highest pair of concurrent versions seen, for events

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
	verdictAt  Instant // when a lost write stops waiting for the last rejections; 0: not lost
	hinted     Set     // targets that a hint was created for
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
		w.idempotent, w.fingerprint, w.attempt = true, Fingerprint(*req), attempt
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

// openClocks begins the phase that asks for the replicas' clocks. It asks a
// majority, except at level one.
func (w *Write) openClocks() {
	level := coord.Quorum
	if w.level == coord.One || mutant.Planted == mutant.ClocksAtOne {
		level = coord.One
	}
	w.clocks.open(w.Targets, w.at(level))
}

func (w *Write) openSends() {
	w.sends.open(w.Targets, w.at(w.level))
	if mutant.Planted == mutant.LiveMajority && w.level == coord.Quorum {
		w.sends.tally.groups[0].need = coord.Majority((w.sends.tally.voters() &^ w.sends.tally.no).size())
	}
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
		w.verdictAt, w.hinted = 0, 0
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

// reachable reports whether enough replicas can be reached for the level. If
// not, the write waits or fails before it sends anything. Otherwise it would
// leave a partial value.
func (w *Write) reachable(now Instant, fx *Effects) bool {
	if w.sends.tally.verdict() != lost {
		return true
	}
	if !w.awaitsReplicas(&w.sends, now) {
		w.fail(w.unsent(), w.sends.shortfall(w.phaseName(), &w.ReplicaPlan), fx)
	}
	return false
}

func (w *Write) askClocks(now Instant, fx *Effects) {
	if !w.reachable(now, fx) {
		return
	}
	if w.clocks.tally.verdict() == lost {
		if !w.awaitsReplicas(&w.clocks, now) {
			w.fail(w.unsent(), w.clocks.shortfall("read clocks for "+w.phaseName(), &w.ReplicaPlan), fx)
		}
		return
	}
	for {
		i, ok := w.clocks.next()
		if !ok {
			return
		}
		fx.call(coord.CallHead, 0, PhaseClocks, i)
	}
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
		if mutant.Planted != mutant.FloorIgnored {
			w.lowWaterMark = max(w.lowWaterMark, a.LowWaterMark)
		}
		w.clockReply(i, a.Held, a.Err, now, fx)
	case PhaseSend:
		w.sendReply(i, a.Held, a.Err, now, fx)
	default:
		w.proposer.reply(p, i, a, now, fx)
		w.settle(fx)
	}
}

func (w *Write) clockReply(i int, held *coord.Version, err error, now Instant, fx *Effects) {
	if w.clocksOK || w.stage != writeGathering && w.stage != writeWaiting {
		return
	}
	if err != nil {
		w.clocks.fail(i, err)
		if w.stage == writeGathering {
			w.askClocks(now, fx)
		}
		return
	}
	w.observe(&held.Head)
	w.clocks.tally.ack(i)
	w.clocksOK = w.clocks.tally.verdict() == won
	w.proceed(now, fx)
}

func (w *Write) observe(held *coord.Head) {
	if !held.Exists() {
		return
	}
	w.conflict.note(&w.seen, held)
	if held.Compare(&w.seen) > 0 {
		w.seen = *held
	}
	w.joined = w.joined.Join(held.Clock)
}

// proceed issues the version once the clocks are known and the idempotency
// record is reserved.
func (w *Write) proceed(now Instant, fx *Effects) {
	if w.stage != writeGathering || !w.clocksOK || !w.owns || !w.reachable(now, fx) {
		return
	}
	w.issue(max(w.seen.Timestamp, w.lowWaterMark))
	if w.idempotent && mutant.Planted != mutant.MintAfterSend && mutant.Planted != mutant.NoMint {
		w.stage = writeAssigning
		w.assignSent = true
		fx.Store = StepAssignVersion
		return
	}
	w.send(now, fx)
}

// issue creates the write's version, above everything that was seen.
func (w *Write) issue(seen int64) {
	h, intent := w.hlc.issue(w.token, w.keyspace, w.key, seen, w.joined, w.delete)
	switch {
	case w.ttl == 0:
	case intent == coord.IntentWrite:
		h.Expires = h.Timestamp + int64(w.ttl)
	default: // the timestamp is far ahead
		if h.Expires = w.hlc.wall().Add(w.ttl).UnixNano(); h.Expires <= h.Timestamp {
			h.History = h.Repeated()
		}
	}
	w.version, w.intent = coord.Version{Head: h, Value: w.value}, intent
}

func (w *Write) send(now Instant, fx *Effects) {
	w.stage = writeSending
	for i := range w.Targets {
		if w.Targets[i].Down == nil {
			w.sends.asked = w.sends.asked.With(i)
			fx.call(coord.CallApply, w.intent, PhaseSend, i)
		}
	}
	w.decide(now, fx)
}

// poll continues after a wait for replicas, which may be back. A version is
// only sent to replicas that have certainly not received it.
func (w *Write) poll(now Instant, fx *Effects) {
	switch w.stage {
	case writeGathering:
		w.openSends()
		w.clocks.readmit(w.Targets)
		w.hedgeAt = now.Add(w.hedgeAfter)
		w.askClocks(now, fx)
		w.proceed(now, fx)
	case writeSending:
		for back := w.sends.readmit(w.Targets); back != 0; back = back.without(back.first()) {
			w.sends.asked = w.sends.asked.With(back.first())
			fx.call(coord.CallApply, w.intent, PhaseSend, back.first())
		}
		w.decide(now, fx)
	}
}

func (w *Write) sendReply(i int, held *coord.Version, err error, now Instant, fx *Effects) {
	switch {
	case err != nil && mutant.Planted == mutant.HintAcks:
		w.sends.tally.ack(i)
	case err != nil:
		w.sends.fail(i, err)
	case held.Compare(&w.version.Head) < 0:
		w.sends.fail(i, fmt.Errorf("%w: it returned an older version than it was given", coord.ErrReplicaUnavailable))
	default:
		w.conflict.note(&w.version.Head, &held.Head)
		w.sends.tally.ack(i)
	}
	w.decide(now, fx)
	w.hint(fx)
}

// hint requests hints for the replicas that failed or were not asked, once it
// is known that the version may have taken effect. Hints do not count as
// acknowledgements.
func (w *Write) hint(fx *Effects) {
	failed := w.sends.tally.no &^ w.hinted
	if w.proposer != nil && w.err == nil {
		failed = w.proposer.missed() &^ w.hinted
	}
	if w.stage != writeResponded || w.sends.asked == 0 || failed == 0 {
		return
	}
	if failure := (*coord.WriteError)(nil); errors.As(w.err, &failure) && failure.Outcome == coord.NotApplied && mutant.Planted != mutant.RefusedHinted {
		return
	}
	w.hinted |= failed
	fx.missed |= failed
	fx.version, fx.committed = w.missing()
}

func (w *Write) decide(now Instant, fx *Effects) {
	if w.stage != writeSending {
		return
	}
	switch w.sends.tally.verdict() {
	case won:
		w.succeed(fx)
	case lost:
		if mutant.Planted == mutant.NewIdentity && w.intent == coord.IntentWrite {
			w.issue(w.version.Timestamp)
			w.intent = coord.IntentRepair
			w.openSends()
			w.send(now, fx)
			return
		}
		if w.contend(now, fx) || w.awaitsReplicas(&w.sends, now) {
			return
		}
		outcome := coord.InDoubt
		if !w.assignSent && !w.sentBefore && w.sends.tally.yes == 0 && w.allRejected() {
			outstanding := w.sends.asked &^ w.sends.tally.no
			if outstanding != 0 && w.verdictAt == 0 {
				// The write has failed. If the other replicas reject too, it
				// was not applied, so it is worth waiting a moment.
				w.verdictAt = now.Add(rejectionGrace)
			}
			if outstanding != 0 && now < w.verdictAt {
				return
			}
			if outstanding == 0 {
				outcome = coord.NotApplied
			}
		}
		w.fail(outcome, w.sends.shortfall(w.phaseName(), &w.ReplicaPlan), fx)
	}
}

// allRejected reports whether every failure so far was a rejection, so that no
// replica can have applied the version.
func (w *Write) allRejected() bool {
	for i := range w.Targets {
		if w.sends.asked.has(i) && w.sends.errs[i] != nil && !errors.Is(w.sends.errs[i], coord.ErrReplicaRejected) {
			return false
		}
	}
	return true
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
		if mutant.Planted == mutant.MintAfterSend {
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

// contend continues a write that replicas have rejected because of a conditional change.
// It reports false if that is not so. The write becomes a conditional operation without a
// condition.
func (w *Write) contend(now Instant, fx *Effects) bool {
	outbid, _, above := w.sends.preempted()
	if !outbid {
		return false
	}
	w.stage = writeContending
	w.proposer = &proposer{ReplicaPlan: &w.ReplicaPlan, hlc: w.hlc, chooser: w, deadline: w.deadline, roundTrip: w.hedgeAfter,
		above: above, attempts: []coord.Head{w.version.Head}}
	w.proposer.begin(now, fx)
	w.settle(fx)
	return true
}

// needsValue implements chooser.
func (w *Write) needsValue() bool { return false }

// choose implements chooser: the write's version is proposed again.
func (w *Write) choose(*coord.Version, coord.Ballot) (coord.Version, bool) {
	again := w.version
	again.History = w.version.Repeated()
	return again, true
}

// settle ends the write if its conditional operation has ended.
func (w *Write) settle(fx *Effects) {
	c := w.proposer
	switch {
	case c.stage != proposerEnded:
	case w.stage == writeResponded:
		w.hint(fx)
	case c.err != nil:
		w.fail(c.outcome, c.err, fx)
	default:
		w.hinted = 0
		w.succeed(fx)
	}
}

// outgoing implements Machine.
func (w *Write) outgoing(p Phase) *coord.Version {
	if p >= PhasePrepare {
		return w.proposer.outgoing(p)
	}
	return &w.version
}

// missing returns the version that hints are for, and whether it is committed.
func (w *Write) missing() (v *coord.Version, committed bool) {
	if w.proposer != nil && w.err == nil {
		return w.proposer.result(), true
	}
	t := tally{groups: w.at(coord.Quorum), yes: w.sends.tally.yes}
	return &w.version, t.verdict() == won
}

// Plan implements Machine.
func (w *Write) Plan() *ReplicaPlan { return &w.ReplicaPlan }

// Responded implements Machine.
func (w *Write) Responded() bool { return w.stage == writeResponded }

// Cancel implements Machine.
func (w *Write) Cancel(err error, fx *Effects) {
	w.Abandon(err, fx)
	if !w.Responded() { // the version was sent or assigned
		w.fail(coord.InDoubt, err, fx)
	}
}

// WakeAt returns when the operation must be woken next.
func (w *Write) WakeAt() Instant {
	switch {
	case w.stage == writeResponded:
		return Never
	case w.stage == writeContending:
		return w.proposer.wakeAt()
	case w.outdated:
		return w.deadline
	case w.retry.waits():
		return min(w.deadline, w.retry.pollAt)
	}
	switch w.stage {
	case writeWaiting:
		return min(w.deadline, w.retryAt)
	case writeGathering:
		return min(w.deadline, w.hedgeAt)
	case writeSending:
		if w.verdictAt != 0 {
			return min(w.deadline, w.verdictAt)
		}
	}
	return w.deadline
}

// Wake handles the time at which the operation wanted to be woken.
func (w *Write) Wake(now Instant, fx *Effects) {
	switch {
	case w.stage == writeResponded:
	case w.stage == writeContending:
		w.proposer.wake(now, fx)
		w.settle(fx)
	case now >= w.deadline:
		w.expire(fx)
	case w.outdated: // the newer ring may have other replicas
	case w.retry.waits():
		if w.retry.polls(now) {
			w.poll(now, fx)
		}
	case w.stage == writeWaiting && now >= w.retryAt:
		w.retryAt = Never
		fx.Store = StepReserve
	case w.stage == writeGathering && now >= w.hedgeAt:
		w.hedgeAt = Never
		switch {
		case w.clocksOK || w.clocks.unasked() == 0:
		case w.overdue || w.hedges.take():
			i, _ := w.clocks.spare()
			fx.call(coord.CallHead, 0, PhaseClocks, i)
			fx.hedged()
		default:
			// The budget is for slow replicas. A replica that stays silent
			// longer is treated as failed, and another one takes its place.
			w.overdue, w.hedgeAt = true, now.Add(SilentAfter)
		}
	case w.stage == writeSending:
		w.decide(now, fx)
	}
}

func (w *Write) expire(fx *Effects) {
	w.clocks.expired, w.sends.expired = true, true
	switch w.stage {
	case writeGathering:
		if w.clocksOK {
			w.fail(w.unsent(), fmt.Errorf("%w: it did not respond in time", coord.ErrIdempotencyUnavailable), fx)
			return
		}
		w.fail(w.unsent(), w.clocks.shortfall("read clocks for "+w.phaseName(), &w.ReplicaPlan), fx)
	case writeWaiting:
		w.fail(coord.InDoubt, fmt.Errorf("%w: another attempt with this idempotency key is still in progress", coord.ErrIdempotencyUnavailable), fx)
	case writeAssigning:
		w.fail(coord.InDoubt, fmt.Errorf("%w: it did not respond in time", coord.ErrIdempotencyUnavailable), fx)
	case writeSending:
		w.fail(coord.InDoubt, w.sends.shortfall(w.phaseName(), &w.ReplicaPlan), fx)
	}
}

// Abandon is called when the client has gone or its deadline has passed. It
// cancels the write only if it has had no effect yet. A version that was
// assigned or sent continues without the client. It returns the outcome to
// report.
func (w *Write) Abandon(cause error, fx *Effects) coord.Outcome {
	switch w.stage {
	case writeGathering:
		outcome := w.unsent()
		w.fail(outcome, cause, fx)
		return outcome
	case writeWaiting:
		w.fail(coord.InDoubt, cause, fx)
	}
	if mutant.Planted == mutant.GoneNotApplied {
		return coord.NotApplied
	}
	return coord.InDoubt
}

package engine

import (
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// write is the state machine of a write or delete. Its methods take events and
// return effects. It does no I/O, and takes no lock except that of the issuer.
//
//	gathering -> [waiting ->] [minting ->] sending -> [contending ->] answered
//
// The idempotency record is reserved while the replicas' clocks are gathered.
// A version's identity never changes once the version was minted or sent.
type write struct {
	subject
	issuer  *issuer
	value   []byte
	delete  bool
	ttl     time.Duration
	keyed   bool
	attempt coord.AttemptID
	print   coord.Fingerprint

	stage    writeStage
	deadline instant
	hedgeAt  instant // when one more replica is asked for its clock
	hedges   *hedgeBudget
	overdue  bool // the hedge budget was exhausted; the next hedge needs none

	clocks   inquiry
	clocksOK bool
	seen     coord.Head // greatest version that a replica returned
	floor    int64      // greatest timestamp that replicas have dropped around the key
	joined   coord.Clock
	conflict conflict // greatest pair of concurrent versions seen, for events

	owns    bool // the idempotency record belongs to this attempt, or none is needed
	retryAt instant
	backoff time.Duration
	noted   coord.RecordState // state of the idempotency record when its version was adopted
	doneAt  coord.Level       // the level that this version had met by then

	version  coord.Version
	intent   coord.Intent
	mintSent bool
	sends    inquiry
	// sentBefore is set if the version was also sent to the replicas of an
	// older ring, where its fate is unknown.
	sentBefore bool
	verdictAt  instant // when a lost write stops waiting for the last refusals; 0: not lost
	hinted     set     // targets that a hint was created for
	duplicate  bool

	contest *conditional // after an edit has outbid the write

	result coord.WriteResult
	err    error
}

type writeStage uint8

const (
	writeGathering writeStage = iota
	writeWaiting              // another attempt holds the idempotency record
	writeMinting
	writeSending
	writeContending // as a part of a conditional operation
	writeAnswered   // calls of the sending stage may still be in flight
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
	// refusalGrace is how long a failed write waits for more refusals, because
	// it is not applied if all replicas refuse.
	recordPollMin = 5 * time.Millisecond
	recordPollMax = 100 * time.Millisecond
	refusalGrace  = 50 * time.Millisecond
)

func (w *write) start(now instant, fx *effects) {
	w.openClocks()
	w.openSends()
	w.owns = !w.keyed
	w.retryAt = never
	w.backoff = recordPollMin
	w.hedgeAt = now.add(w.hedge)
	if w.keyed {
		fx.store = stepReserve
	}
	w.askClocks(now, fx)
}

// openClocks begins the phase that asks for the replicas' clocks. It asks a
// majority, except at level one.
func (w *write) openClocks() {
	level := coord.Quorum
	if w.level == coord.One || mutant.Planted == mutant.ClocksAtOne {
		level = coord.One
	}
	w.clocks.open(w.targets, w.at(level))
}

func (w *write) openSends() {
	w.sends.open(w.targets, w.at(w.level))
	if mutant.Planted == mutant.LiveMajority && w.level == coord.Quorum {
		w.sends.tally.groups[0].need = coord.Majority((w.sends.tally.voters() &^ w.sends.tally.no).size())
	}
}

// restart continues with the replicas of a newer ring, which are already in
// the subject. A phase counts answers of one ring only, so the current phase
// begins again, with the same version if there is one.
func (w *write) restart(now instant, fx *effects) {
	if w.stage == writeAnswered {
		return
	}
	if w.stage == writeSending {
		w.sentBefore = true
	}
	if w.stage == writeContending {
		w.contest.restart(now, fx)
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
			w.hedgeAt, w.overdue = now.add(w.hedge), false
			w.askClocks(now, fx)
		}
		w.proceed(now, fx)
	case writeSending:
		w.verdictAt, w.hinted = 0, 0
		w.send(now, fx)
	}
}

func (w *write) phaseName() string {
	if w.delete {
		return "delete"
	}
	return "write"
}

// reachable reports whether enough replicas can be reached for the level. If
// not, the write waits or fails before it sends anything. Otherwise it would
// leave a partial value.
func (w *write) reachable(now instant, fx *effects) bool {
	if w.sends.tally.verdict() != lost {
		return true
	}
	if !w.awaits(&w.sends, now) {
		w.fail(w.unsent(), w.sends.shortfall(w.phaseName(), &w.subject), fx)
	}
	return false
}

func (w *write) askClocks(now instant, fx *effects) {
	if !w.reachable(now, fx) {
		return
	}
	if w.clocks.tally.verdict() == lost {
		if !w.awaits(&w.clocks, now) {
			w.fail(w.unsent(), w.clocks.shortfall("read clocks for "+w.phaseName(), &w.subject), fx)
		}
		return
	}
	for {
		i, ok := w.clocks.next()
		if !ok {
			return
		}
		fx.call(coord.CallHead, 0, phaseClocks, i)
	}
}

// unsent returns the outcome of a write that has sent nothing to replicas. It
// is not applied, unless a mint was sent that may still take effect.
func (w *write) unsent() coord.Outcome {
	if w.mintSent {
		return coord.InDoubt
	}
	return coord.NotApplied
}

// reply processes a finished call.
func (w *write) reply(p phase, i int, a answer, now instant, fx *effects) {
	switch p {
	case phaseClocks:
		if mutant.Planted != mutant.FloorIgnored {
			w.floor = max(w.floor, a.floor)
		}
		w.clockReply(i, a.held, a.err, now, fx)
	case phaseSend:
		w.sendReply(i, a.held, a.err, now, fx)
	default:
		w.contest.reply(p, i, a, now, fx)
		w.settle(fx)
	}
}

func (w *write) clockReply(i int, held *coord.Version, err error, now instant, fx *effects) {
	if w.clocksOK || w.stage != writeGathering && w.stage != writeWaiting {
		return
	}
	if err != nil {
		w.clocks.refuse(i, err)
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

func (w *write) observe(held *coord.Head) {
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
func (w *write) proceed(now instant, fx *effects) {
	if w.stage != writeGathering || !w.clocksOK || !w.owns || !w.reachable(now, fx) {
		return
	}
	w.issue(max(w.seen.Timestamp, w.floor))
	if w.keyed && mutant.Planted != mutant.MintAfterSend && mutant.Planted != mutant.NoMint {
		w.stage = writeMinting
		w.mintSent = true
		fx.store = stepMint
		return
	}
	w.send(now, fx)
}

// issue creates the write's version, above everything that was seen.
func (w *write) issue(seen int64) {
	h, intent := w.issuer.issue(w.token, w.tenant, w.key, seen, w.joined, w.delete)
	switch {
	case w.ttl == 0:
	case intent == coord.IntentWrite:
		h.Expires = h.Timestamp + int64(w.ttl)
	default: // the timestamp is far ahead
		if h.Expires = w.issuer.wall().Add(w.ttl).UnixNano(); h.Expires <= h.Timestamp {
			h.History = h.Repeated()
		}
	}
	w.version, w.intent = coord.Version{Head: h, Value: w.value}, intent
}

func (w *write) send(now instant, fx *effects) {
	w.stage = writeSending
	for i := range w.targets {
		if w.targets[i].down == nil {
			w.sends.asked = w.sends.asked.with(i)
			fx.call(coord.CallApply, w.intent, phaseSend, i)
		}
	}
	w.decide(now, fx)
}

// look continues after a wait for replicas, which may be back. A version is
// only sent to replicas that have certainly not received it.
func (w *write) look(now instant, fx *effects) {
	switch w.stage {
	case writeGathering:
		w.openSends()
		w.clocks.welcome(w.targets)
		w.hedgeAt = now.add(w.hedge)
		w.askClocks(now, fx)
		w.proceed(now, fx)
	case writeSending:
		for back := w.sends.welcome(w.targets); back != 0; back = back.without(back.first()) {
			w.sends.asked = w.sends.asked.with(back.first())
			fx.call(coord.CallApply, w.intent, phaseSend, back.first())
		}
		w.decide(now, fx)
	}
}

func (w *write) sendReply(i int, held *coord.Version, err error, now instant, fx *effects) {
	switch {
	case err != nil && mutant.Planted == mutant.HintAcks:
		w.sends.tally.ack(i)
	case err != nil:
		w.sends.refuse(i, err)
	case held.Compare(&w.version.Head) < 0:
		w.sends.refuse(i, fmt.Errorf("%w: it returned an older version than it was given", coord.ErrReplicaUnavailable))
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
func (w *write) hint(fx *effects) {
	failed := w.sends.tally.no &^ w.hinted
	if w.contest != nil && w.err == nil {
		failed = w.contest.missed() &^ w.hinted
	}
	if w.stage != writeAnswered || w.sends.asked == 0 || failed == 0 {
		return
	}
	if failure := (*coord.WriteError)(nil); errors.As(w.err, &failure) && failure.Outcome == coord.NotApplied && mutant.Planted != mutant.RefusedHinted {
		return
	}
	w.hinted |= failed
	fx.missed |= failed
	fx.version, fx.committed = w.missing()
}

func (w *write) decide(now instant, fx *effects) {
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
		if w.contend(now, fx) || w.awaits(&w.sends, now) {
			return
		}
		outcome := coord.InDoubt
		if !w.mintSent && !w.sentBefore && w.sends.tally.yes == 0 && w.allRefused() {
			outstanding := w.sends.asked &^ w.sends.tally.no
			if outstanding != 0 && w.verdictAt == 0 {
				// The write has failed. If the other replicas refuse too, it
				// was not applied, so it is worth waiting a moment.
				w.verdictAt = now.add(refusalGrace)
			}
			if outstanding != 0 && now < w.verdictAt {
				return
			}
			if outstanding == 0 {
				outcome = coord.NotApplied
			}
		}
		w.fail(outcome, w.sends.shortfall(w.phaseName(), &w.subject), fx)
	}
}

// allRefused reports whether every failure so far was a refusal, so that no
// replica can have applied the version.
func (w *write) allRefused() bool {
	for i := range w.targets {
		if w.sends.asked.has(i) && w.sends.errs[i] != nil && !errors.Is(w.sends.errs[i], coord.ErrReplicaRejected) {
			return false
		}
	}
	return true
}

func (w *write) succeed(fx *effects) {
	w.result = coord.WriteResult{
		Clock:     w.version.Clock,
		Replicas:  needed(w.level, w.rf),
		Level:     w.level,
		Duplicate: w.duplicate,
		Change:    w.version.Change(),
	}
	w.stage = writeAnswered
	fx.answer = true
	w.hint(fx)
	if w.keyed && !(w.noted == coord.RecordDone && w.doneAt >= w.level) {
		fx.store = stepComplete
		if mutant.Planted == mutant.MintAfterSend {
			fx.store = stepMint
		}
	}
}

func (w *write) fail(outcome coord.Outcome, err error, fx *effects) {
	if mutant.Planted == mutant.FailedNotApplied {
		outcome = coord.NotApplied
	}
	w.err = &coord.WriteError{Outcome: outcome, Err: err}
	fx.store = noStep
	if w.keyed && w.owns && !w.mintSent {
		fx.store = stepRelease
	}
	w.stage = writeAnswered
	fx.answer = true
	w.hint(fx)
}

// contend continues a write that replicas have refused because of a conditional change.
// It reports false if that is not so. The write becomes a conditional operation without a
// condition.
func (w *write) contend(now instant, fx *effects) bool {
	outbid, _, above := w.sends.outbid()
	if !outbid {
		return false
	}
	w.stage = writeContending
	w.contest = &conditional{subject: &w.subject, issuer: w.issuer, chooser: w, deadline: w.deadline, trip: w.hedge,
		above: above, attempts: []coord.Head{w.version.Head}}
	w.contest.begin(now, fx)
	w.settle(fx)
	return true
}

// needsValue implements chooser.
func (w *write) needsValue() bool { return false }

// choose implements chooser: the write's version is proposed again.
func (w *write) choose(*coord.Version, coord.Ballot) (coord.Version, bool) {
	again := w.version
	again.History = w.version.Repeated()
	return again, true
}

// settle ends the write if its conditional operation has ended.
func (w *write) settle(fx *effects) {
	c := w.contest
	switch {
	case c.stage != conditionalEnded:
	case w.stage == writeAnswered:
		w.hint(fx)
	case c.err != nil:
		w.fail(c.outcome, c.err, fx)
	default:
		w.hinted = 0
		w.succeed(fx)
	}
}

// outgoing implements machine.
func (w *write) outgoing(p phase) *coord.Version {
	if p >= phasePrepare {
		return w.contest.outgoing(p)
	}
	return &w.version
}

// missing returns the version that hints are for, and whether it is committed.
func (w *write) missing() (v *coord.Version, committed bool) {
	if w.contest != nil && w.err == nil {
		return w.contest.result(), true
	}
	t := tally{groups: w.at(coord.Quorum), yes: w.sends.tally.yes}
	return &w.version, t.verdict() == won
}

// common implements machine.
func (w *write) common() *subject { return &w.subject }

func (w *write) answered() bool { return w.stage == writeAnswered }

// cancel implements machine.
func (w *write) cancel(err error, fx *effects) {
	w.abandon(err, fx)
	if !w.answered() { // the version was sent or minted
		w.fail(coord.InDoubt, err, fx)
	}
}

// wakeAt returns when the operation must be woken next.
func (w *write) wakeAt() instant {
	switch {
	case w.stage == writeAnswered:
		return never
	case w.stage == writeContending:
		return w.contest.wakeAt()
	case w.outdated:
		return w.deadline
	case w.patience.waits():
		return min(w.deadline, w.patience.lookAt)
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

// wake handles the time at which the operation wanted to be woken.
func (w *write) wake(now instant, fx *effects) {
	switch {
	case w.stage == writeAnswered:
	case w.stage == writeContending:
		w.contest.wake(now, fx)
		w.settle(fx)
	case now >= w.deadline:
		w.expire(fx)
	case w.outdated: // the newer ring may have other replicas
	case w.patience.waits():
		if w.patience.looks(now) {
			w.look(now, fx)
		}
	case w.stage == writeWaiting && now >= w.retryAt:
		w.retryAt = never
		fx.store = stepReserve
	case w.stage == writeGathering && now >= w.hedgeAt:
		w.hedgeAt = never
		switch {
		case w.clocksOK || w.clocks.unasked() == 0:
		case w.overdue || w.hedges.take():
			i, _ := w.clocks.spare()
			fx.call(coord.CallHead, 0, phaseClocks, i)
			fx.hedged()
		default:
			// The budget is for slow replicas. A replica that stays silent
			// longer is treated as failed, and another one takes its place.
			w.overdue, w.hedgeAt = true, now.add(silentAfter)
		}
	case w.stage == writeSending:
		w.decide(now, fx)
	}
}

func (w *write) expire(fx *effects) {
	w.clocks.expired, w.sends.expired = true, true
	switch w.stage {
	case writeGathering:
		if w.clocksOK {
			w.fail(w.unsent(), fmt.Errorf("%w: it did not answer in time", coord.ErrIdempotencyUnavailable), fx)
			return
		}
		w.fail(w.unsent(), w.clocks.shortfall("read clocks for "+w.phaseName(), &w.subject), fx)
	case writeWaiting:
		w.fail(coord.InDoubt, fmt.Errorf("%w: another attempt with this idempotency key is still in progress", coord.ErrIdempotencyUnavailable), fx)
	case writeMinting:
		w.fail(coord.InDoubt, fmt.Errorf("%w: it did not answer in time", coord.ErrIdempotencyUnavailable), fx)
	case writeSending:
		w.fail(coord.InDoubt, w.sends.shortfall(w.phaseName(), &w.subject), fx)
	}
}

// abandon is called when the client has gone or its deadline has passed. It
// cancels the write only if it has had no effect yet. A version that was
// minted or sent continues without the client. It returns the outcome to
// report.
func (w *write) abandon(cause error, fx *effects) coord.Outcome {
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

package protocol

import (
	"fmt"

	"github.com/pairdb/coordinator/coord"
)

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
		return min(w.deadline, w.giveUp.end())
	}
	return w.deadline
}

// Wake implements Machine.
func (w *Write) Wake(now Instant, fx *Effects) {
	switch {
	case w.stage == writeResponded:
	case w.stage == writeContending:
		w.proposer.wake(now, fx)
		w.settle(fx)
	case now >= w.deadline:
		w.expire(fx)
	case w.outdated: // A replica knows a newer ring, so the write does nothing until it is restarted with that ring.
	case w.retry.waits():
		if w.retry.polls(now) {
			w.poll(now, fx)
		}
	case w.stage == writeWaiting && now >= w.retryAt:
		w.retryAt = Never
		fx.Store = StepReserve
	case w.stage == writeGathering && now >= w.hedgeAt && w.yielded && w.clocks.asked == 0:
		w.hedgeAt, w.overdue = now.Add(w.hedgeAfter), false
		w.askClocks(now, fx)
	case w.stage == writeGathering && now >= w.hedgeAt:
		w.hedgeAt = Never
		switch {
		case w.clocksOK || w.clocks.reserves() == 0:
		case w.overdue || w.hedges.take():
			i, _ := w.clocks.hedge()
			fx.call(coord.CallHead, 0, PhaseClocks, i)
			fx.hedged()
			w.overdue, w.hedgeAt = true, nextHedge(now, w.hedgeAfter)
		default:
			// The coordinator's budget of hedged calls is used up, so the write hedges only after SilentAfter of silence.
			w.overdue, w.hedgeAt = true, now.Add(SilentAfter)
		}
	case w.stage == writeSending:
		w.decide(now, fx)
	}
}

// poll continues after a wait for unreachable replicas, which may be back. The version is only sent to replicas
// that have certainly not received the version.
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

func (w *Write) expire(fx *Effects) {
	w.clocks.expired, w.sends.expired = true, true
	switch w.stage {
	case writeGathering:
		if w.yielded {
			w.fail(w.unsent(), fmt.Errorf("%w: older transactions have claimed the key", coord.ErrContention), fx)
			return
		}
		if w.clocksOK {
			w.fail(w.unsent(), fmt.Errorf("%w: it did not respond in time", coord.ErrIdempotencyUnavailable), fx)
			return
		}
		w.fail(w.unsent(), w.clocks.shortfall("read clocks for "+w.phaseName(), &w.ReplicaPlan), fx)
	case writeWaiting:
		w.fail(coord.InDoubt, fmt.Errorf("%w: another attempt with this idempotency key is still in progress",
			coord.ErrIdempotencyUnavailable), fx)
	case writeAssigning:
		w.fail(coord.InDoubt, fmt.Errorf("%w: it did not respond in time", coord.ErrIdempotencyUnavailable), fx)
	case writeSending:
		w.fail(coord.InDoubt, w.sends.shortfall(w.phaseName(), &w.ReplicaPlan), fx)
	}
}

// Abandon is called when the client has gone or the client's deadline has passed, and returns the outcome to report.
// Abandon cancels only a write that has had no effect yet. A write whose version was sent to a replica or to the
// idempotency record continues without the client.
func (w *Write) Abandon(cause error, fx *Effects) coord.Outcome {
	switch w.stage {
	case writeGathering:
		outcome := w.unsent()
		w.fail(outcome, cause, fx)
		return outcome
	case writeWaiting:
		w.fail(coord.InDoubt, cause, fx)
	}
	return coord.InDoubt
}

// Cancel implements Machine.
func (w *Write) Cancel(err error, fx *Effects) {
	w.Abandon(err, fx)
	if !w.Responded() { // A write whose version may be on a replica or in the idempotency record ends in doubt.
		w.fail(coord.InDoubt, err, fx)
	}
}

package protocol

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// WakeAt implements Machine. It returns when the write's next timer is due.
func (w *Write) WakeAt() Instant {
	// Paxos, the wait for a newer ring and the wait for unreachable replicas each suspend the timers of the stages.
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
		return min(w.deadline, w.record.poll.at)
	case writeGathering:
		return min(w.deadline, w.hedging.at)
	case writeSending:
		if w.sends.graceEnds != 0 { // The write has failed, and only waits to learn its outcome.
			return min(w.deadline, w.sends.graceEnds)
		}
		return min(w.deadline, w.sends.giveUp.end())
	}
	return w.deadline
}

// Wake implements Machine.
func (w *Write) Wake(now Instant, fx *Effects) {
	switch {
	case w.stage == writeResponded:
	case w.stage == writeContending:
		// The proposer has its own timers, and watches the deadline too.
		w.proposer.wake(now, fx)
		w.concludePaxos(fx)
	case now >= w.deadline:
		w.expire(fx)
	case w.outdated:
		// A replica knows a newer ring, so the write does nothing until it is restarted with that ring.
	case w.retry.waits():
		// No stage can go on until unreachable replicas are back.
		if now >= w.retry.pollAt {
			w.retry.endPause()
			w.poll(now, fx)
		}

	case w.stage == writeWaiting && now >= w.record.poll.at:
		// The attempt that holds the idempotency record may have assigned a version by now, or have given up.
		w.record.poll.at = Never
		fx.Store = StepReserve
	case w.stage == writeGathering && now >= w.hedging.at:
		// The timer for hedges also ends the pause for an older transaction, during which no replica is asked.
		if w.claims.blocked && w.clocks.asked == 0 {
			w.beginClocks(now, fx)
		} else {
			w.hedge(now, fx)
		}
	case w.stage == writeSending:
		w.decide(now, fx) // The wait for the remaining replicas may be over.
	}
}

// hedge asks one more replica for its version, so that the first phase can end without the slow replicas.
func (w *Write) hedge(now Instant, fx *Effects) {
	w.hedging.at = Never
	if !w.clocksKnown {
		w.hedging.hedgeHeads(&w.clocks, coord.CallHead, w.hedges, w.hedgeAfter, now, fx)
	}
}

// hedgeHeads makes the hedged call that is due in the first phase q of a write, if a replica is left to ask.
func (t *hedgeTimer) hedgeHeads(
	q *quorumCall, kind coord.CallKind, budget *hedgeBudget, hedgeAfter time.Duration, now Instant, fx *Effects,
) {
	t.at = Never
	if q.hedgeTargets() == 0 {
		return
	}

	allowed := t.fire(budget, now, hedgeAfter)
	if allowed {
		i, _ := q.askHedge()
		fx.call(kind, 0, PhaseClocks, i)
		fx.markHedge()
	}
}

// poll continues after a wait for unreachable replicas, which may be back. The version is only sent to replicas
// that have certainly not received the version.
func (w *Write) poll(now Instant, fx *Effects) {
	switch w.stage {
	case writeGathering:
		w.openSends()
		w.clocks.readmit(w.Targets)
		w.hedging.at = now.Add(w.hedgeAfter)
		w.askClocks(now, fx)
		w.proceed(now, fx)
	case writeSending:
		back := w.sends.readmit(w.Targets)
		for i := range back.all() {
			w.sendTo(i, fx)
		}
		w.decide(now, fx)
	}
}

var errStoreTimeout = fmt.Errorf("%w: it did not respond in time", coord.ErrIdempotencyUnavailable)

// expire ends the write at its deadline, with an error that names what the write was waiting for.
func (w *Write) expire(fx *Effects) {
	// From now on, a quorum error names the silent replicas as causes.
	w.clocks.expired = true
	w.sends.expired = true

	switch w.stage {
	case writeGathering:
		var err error
		switch {
		case w.claims.blocked:
			err = fmt.Errorf("%w: older transactions have claimed the key", coord.ErrContention)
		case w.clocksKnown:
			err = errStoreTimeout // The replicas have responded, so the reservation is what is missing.
		default:
			err = w.clocks.quorumError("read clocks for "+w.phaseName(), &w.ReplicaPlan)
		}
		w.fail(w.unsentOutcome(), err, fx)
	case writeWaiting:
		// This attempt has sent nothing, but the other one may apply the request.
		w.fail(coord.InDoubt, fmt.Errorf("%w: another attempt with this idempotency key is still in progress",
			coord.ErrIdempotencyUnavailable), fx)
	case writeAssigning:
		// The record may have received the version, which a retry would send.
		w.fail(coord.InDoubt, errStoreTimeout, fx)
	case writeSending:
		w.fail(coord.InDoubt, w.sends.quorumError(w.phaseName(), &w.ReplicaPlan), fx)
	}
}

// Abandon is called when the client has gone or the client's deadline has passed, and returns the outcome to report.
// Abandon cancels only a write that has had no effect yet. A write whose version was sent to a replica or to the
// idempotency record continues without the client.
func (w *Write) Abandon(cause error, fx *Effects) coord.Outcome {
	switch w.stage {
	case writeGathering:
		outcome := w.unsentOutcome()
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

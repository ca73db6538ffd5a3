package protocol

import (
	"errors"
	"fmt"

	"github.com/pairdb/coordinator/coord"
)

func (w *Write) openSends() {
	w.sends.open(w.Targets, w.at(w.level))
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

func (w *Write) sendReply(i int, held *coord.Version, err error, now Instant, fx *Effects) {
	switch {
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

func (w *Write) decide(now Instant, fx *Effects) {
	if w.stage != writeSending {
		return
	}
	switch w.sends.tally.verdict() {
	case pending:
		if w.sends.contested() && !w.giveUp.lasts(now, preemptedWait) {
			w.contend(now, fx)
		}
	case won:
		w.succeed(fx)
	case lost:
		if w.contend(now, fx) || w.awaitsReplicas(&w.sends, now) {
			return
		}
		outcome := coord.InDoubt
		if !w.assignSent && !w.sentBefore && w.sends.tally.yes == 0 && w.allRejected() {
			outstanding := w.sends.asked &^ w.sends.tally.no
			if outstanding != 0 && w.verdictAt == 0 {
				// The write has failed, but waits briefly: if the remaining replicas reject the version too, the client
				// learns "not applied" instead of "in doubt".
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

// allRejected reports whether every failure so far was a rejection, so that no failed replica has applied the version.
func (w *Write) allRejected() bool {
	for i := range w.Targets {
		if w.sends.asked.has(i) && w.sends.errs[i] != nil && !errors.Is(w.sends.errs[i], coord.ErrReplicaRejected) {
			return false
		}
	}
	return true
}

// hint requests hints for the replicas that failed or were not asked, once the write has responded and the version
// may have taken effect. Hints do not count as acknowledgements.
func (w *Write) hint(fx *Effects) {
	failed := w.sends.tally.no &^ w.hinted
	if w.proposer != nil && w.err == nil {
		failed = w.proposer.missed() &^ w.hinted
	}
	if w.stage != writeResponded || w.sends.asked == 0 || failed == 0 {
		return
	}
	if failure, ok := errors.AsType[*coord.WriteError](w.err); ok && failure.Outcome == coord.NotApplied {
		return
	}
	w.hinted |= failed
	fx.missed |= failed
	fx.version, fx.committed = w.missing()
}

// missing returns the version to put into hints for the replicas that missed the write, and whether it is committed.
func (w *Write) missing() (v *coord.Version, committed bool) {
	if w.proposer != nil && w.err == nil {
		return w.proposer.result(), true
	}
	t := tally{groups: w.at(coord.Quorum), yes: w.sends.tally.yes}
	// The hint of a retry may outlive a tombstone that has long replaced the version. Only an uncommitted hint is
	// checked against the low-water mark.
	return &w.version, t.verdict() == won && !w.duplicate
}

// contend continues a write that replicas have rejected because of a conditional change, and reports false if there
// was no such rejection. The write continues with rounds of Paxos, like an update whose condition always holds.
func (w *Write) contend(now Instant, fx *Effects) bool {
	preempted, _, above := w.sends.preempted()
	if !preempted {
		return false
	}
	w.stage = writeContending
	w.proposer = &proposer{ReplicaPlan: &w.ReplicaPlan, hlc: w.hlc, chooser: w,
		deadline: w.deadline, roundTrip: w.hedgeAfter,
		above: above, attempts: []coord.Head{w.version.Head}}
	w.proposer.begin(now, fx)
	w.settle(fx)
	return true
}

func (w *Write) needsValue() bool { return false }

// choose proposes the write's version again, whatever the key holds. The version replaces any transaction's lock.
func (w *Write) choose(_ *coord.Version, _ coord.Ballot) (coord.Version, choice) {
	again := w.version
	again.History = w.version.Repeated()
	return again, changeValue
}

// settle ends the write if the write's Paxos rounds have ended.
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

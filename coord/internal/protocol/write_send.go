package protocol

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// rejectionGrace is how long a failed write waits to learn whether all replicas reject its version.
const rejectionGrace = 50 * time.Millisecond

// sendPhase is the state of sending a write's version to the replicas of one ring. A newer ring replaces it whole.
type sendPhase struct {
	quorumCall
	graceEnds Instant   // graceEnds is when the rejectionGrace of a failed write ends, or 0.
	giveUp    countdown // giveUp limits the wait for other replicas after one rejected the write for a Paxos promise.
	hinted    Set       // hinted are the replicas for which hinted handoff of the write was already requested.

	// confirmed is the unconditional write from which the replicas descend that Write.confirm has counted.
	confirmed coord.Ballot
}

func (w *Write) openSends() {
	w.sends.open(w.Targets, w.quorums(w.level))
}

// send sends the version to every reachable replica. The level only says how many of them the write waits for.
func (w *Write) send(now Instant, fx *Effects) {
	w.stage = writeSending
	for i := range w.Targets {
		if w.Targets[i].Down == nil {
			w.sendTo(i, fx)
		}
	}
	w.decide(now, fx)
}

func (w *Write) sendTo(i int, fx *Effects) {
	w.sends.markAsked(i)
	if w.record.readOnly {
		// A store need not complete the record of a write at quorum, so only the replicas know whether it has finished.
		fx.call(coord.CallHead, 0, PhaseSend, i)
		return
	}
	fx.call(coord.CallApply, w.intent, PhaseSend, i)
}

// sendReply counts replica i's response to the version. A replica that fails after the write has responded gets a hint.
func (w *Write) sendReply(i int, held *coord.Version, err error, now Instant, fx *Effects) {
	switch {
	case err != nil:
		w.sends.fail(i, err)
	case held.Compare(&w.version.Head) < 0:
		w.sends.fail(i, errNotStored)
	case w.record.readOnly:
		w.confirm(i, held)
	default:
		w.conflict.note(&w.version.Head, &held.Head)
		w.sends.tally.ack(i)
	}
	w.decide(now, fx)
	w.hint(fx)
}

// confirm counts what replica i holds for a retry that may store nothing (see Refuse). The write has taken effect if
// a quorum descends from one unconditional write: this one, or a later one that has replaced it. Replicas that descend
// from different writes prove nothing. A conditional change may have passed over this write, and the later write may
// never take effect.
func (w *Write) confirm(i int, held *coord.Version) {
	base := held.LastUnconditional()
	if held.Fate(&w.version.Head) != coord.FateApplied || base.Compare(w.sends.confirmed) < 0 {
		w.sends.fail(i, errNotStored)
		return
	}

	if base != w.sends.confirmed {
		outvoted := w.sends.tally.yes
		w.sends.tally.yes = 0
		for earlier := range outvoted.all() {
			w.sends.fail(earlier, errNotStored)
		}
		w.sends.confirmed = base
	}
	w.sends.tally.ack(i)
}

// decide ends the second phase if its votes allow that, or if the remaining votes are not worth the wait.
func (w *Write) decide(now Instant, fx *Effects) {
	if w.stage != writeSending {
		return
	}

	switch w.sends.tally.verdict() {
	case pending:
		if !w.sends.contested() {
			return
		}
		// After a rejection for a Paxos promise, the quorum may depend on a silent replica, so the wait is limited.
		waiting := w.sends.giveUp.run(now, w.preemptedWait())
		if !waiting {
			_, _, above := w.sends.preempted()
			w.beginPaxos(above, now, fx)
		}

	case won:
		w.succeed(fx)

	case lost:
		// The write can still succeed with a higher ballot, or when unreachable replicas come back.
		if preempted, _, above := w.sends.preempted(); preempted {
			w.beginPaxos(above, now, fx)
			return
		}
		waiting := w.awaitReplicas(&w.sends.quorumCall, now)
		if !waiting {
			w.failSend(now, fx)
		}
	}
}

// failSend ends a write that too few replicas have acknowledged. The outcome is "not applied" only if the version is
// stored nowhere, because a repair or a retry would spread a single copy.
func (w *Write) failSend(now Instant, fx *Effects) {
	if w.record.readOnly {
		w.fail(coord.InDoubt, w.record.rejection, fx)
		return
	}

	mayBeStored := w.record.mayHaveVersion || w.sentBefore || !w.sends.onlyRejections()
	outcome := coord.InDoubt
	switch {
	case mayBeStored:
	case w.sends.outstanding() == 0:
		outcome = coord.NotApplied
	default:
		// The write waits briefly. If the remaining replicas reject the version too, the client is spared the doubt.
		if w.sends.graceEnds == 0 {
			w.sends.graceEnds = now.Add(rejectionGrace)
		}
		if now < w.sends.graceEnds {
			return
		}
	}
	w.fail(outcome, w.sends.quorumError(w.phaseName(), &w.ReplicaPlan), fx)
}

// hint requests hints for the replicas that failed or were not asked, once the write has responded and the version
// may have taken effect. Hints do not count as acknowledgements.
func (w *Write) hint(fx *Effects) {
	if w.stage != writeResponded || w.sends.asked == 0 || w.record.readOnly {
		return
	}

	missed := w.sends.tally.no
	if w.succeededByPaxos() {
		missed = w.proposer.missed()
	}
	missed &^= w.sends.hinted
	// After "not applied", a hint would make the write take effect after all.
	if missed == 0 || isNotApplied(w.err) {
		return
	}

	w.sends.hinted |= missed
	fx.missed |= missed
	fx.version, fx.committed = w.hintVersion()
}

// succeededByPaxos reports, for a write that has responded, whether its proposer has committed the result.
func (w *Write) succeededByPaxos() bool { return w.proposer != nil && w.err == nil }

// hintVersion returns the version for the replicas that missed the write, and whether it is committed.
func (w *Write) hintVersion() (v *coord.Version, committed bool) {
	if w.succeededByPaxos() {
		return w.proposer.result(), true
	}
	t := tally{quorums: w.quorums(coord.Quorum), yes: w.sends.tally.yes}
	// The hint of a retry may outlive a tombstone that has long replaced the version. Only an uncommitted hint is
	// checked against the low-water mark.
	return &w.version, t.verdict() == won && !w.record.duplicate
}

// beginPaxos continues a write that replicas have rejected because of a conditional change. The write runs rounds of
// Paxos with ballots above the given timestamp, like an update whose condition always holds.
func (w *Write) beginPaxos(above int64, now Instant, fx *Effects) {
	if w.named.Exists() {
		w.outbid(fx)
		return
	}

	w.stage = writeContending
	w.proposer = &proposer{
		ReplicaPlan: &w.ReplicaPlan,
		hlc:         w.hlc,
		chooser:     w,
		deadline:    w.deadline,
		// A multi-key promise rejects even a version above its ballot. A proposal below the version would let a stray
		// copy of that version take effect a second time.
		above: max(above, w.version.Timestamp),
		// The competing change may have built on the version already. Writing it again would then undo that change.
		attempts: []coord.Head{w.version.Head},
	}
	w.proposer.begin(now, fx)
	w.concludePaxos(fx)
}

func (w *Write) needsValue() bool { return false }

// choose proposes the write's version again, whatever the key holds. The version replaces any transaction's lock.
func (w *Write) choose(_ *coord.Version, _ coord.Ballot) (coord.Version, choice) {
	again := w.version
	again.History = w.version.Repeated()
	return again, changeValue
}

// concludePaxos ends the write if the write's Paxos rounds have ended.
func (w *Write) concludePaxos(fx *Effects) {
	p := w.proposer
	if p.stage != proposerEnded {
		return
	}

	switch {
	case w.stage == writeResponded:
		w.hint(fx) // A replica may have failed after the response.
	case p.err != nil:
		w.fail(p.outcome, p.err, fx)
	default:
		w.sends.hinted = 0 // Restart may have suppressed hints, but the proposer's indexes are of the current ring.
		w.succeed(fx)
	}
}

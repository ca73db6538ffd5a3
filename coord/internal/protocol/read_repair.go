package protocol

import "github.com/pairdb/coordinator/coord"

// writeBack sends the highest version found to the stale replicas, and also to further replicas if a majority needs
// more. The read responds when a majority holds the version.
func (r *Read) writeBack(now Instant, fx *Effects) {
	r.repairStale(fx)
	for {
		i, ok := r.repairs.askNeeded()
		if !ok {
			break
		}
		r.repair(i, fx)
	}
	r.decideWriteBack(now, fx)
}

// repairStale sends the highest version found to each stale replica that has neither had a repair nor failed.
func (r *Read) repairStale(fx *Effects) {
	if r.mayBePartOfRound() {
		return // After the response, the read may have found such a version. The round's hints repair the replicas.
	}
	unrepaired := r.stale() &^ r.repairs.asked &^ r.repairs.tally.no
	for i := range unrepaired.all() {
		r.repair(i, fx)
	}
}

// repair sends the highest version found to replica i.
func (r *Read) repair(i int, fx *Effects) {
	// A response to a prepare renews the date of later calls (coord.Call.NodeClock). With that, a version from long
	// before would pass for a recent one, and could bring back a key whose tombstone is gone.
	if r.proposer != nil {
		return
	}

	// IntentRepair overrides Paxos promises. With an uncommitted version, it could spread a proposal that has lost.
	intent := coord.IntentPropose
	if r.committed() {
		intent = coord.IntentRepair
	}
	r.repairs.markAsked(i)
	r.call(coord.CallApply, intent, PhaseRepair, i, fx)
}

// repairAgain forgets that replica i has rejected its repair, and repeats the repair.
func (r *Read) repairAgain(i int, fx *Effects) {
	r.repairs.tally.no = r.repairs.tally.no.without(i)
	r.repairs.errs[i] = nil
	r.repair(i, fx)
}

func (r *Read) repairReply(i int, err error, now Instant, fx *Effects) {
	if err != nil {
		r.repairs.fail(i, err)
	} else {
		r.repairs.tally.ack(i)
	}
	r.retryPreemptedRepairs(fx)
	if r.stage == readWritingBack {
		r.writeBack(now, fx)
	}
}

// decideWriteBack ends the write-back if its votes allow that, or if the remaining votes are not worth the wait.
// If a Paxos promise is in the way, contend reads again or, as a last resort, runs a Paxos round.
func (r *Read) decideWriteBack(now Instant, fx *Effects) {
	switch r.repairs.tally.verdict() {
	case pending:
		// Without the full replicas, the quorum may depend on a silent one.
		if full := r.untriedReserves(); full != 0 {
			waiting := r.giveUp.run(now, r.preemptedWait())
			if !waiting {
				r.useReserves(full, now, fx)
			}
			return
		}
		if !r.repairs.contested() {
			r.giveUp = 0 // Any earlier rejection has been overcome.
			return
		}
		// After a rejection for a Paxos promise, the quorum may depend on a silent replica, so the wait is limited.
		// After a split vote, the read goes on to Paxos at once.
		waiting := r.giveUp.run(now, r.preemptedWait())
		if !waiting || r.repairs.splitVote(r.Targets) {
			_, _, above := r.repairs.preempted()
			r.contend(above, now, fx)
		}

	case won:
		r.giveUp = 0
		if r.awaitRepair { // The caller wants all stale replicas repaired, not only a majority.
			waiting := r.awaitStragglers(r.repairs.outstanding(), now)
			if waiting {
				return
			}
		}
		r.respond(fx)

	case lost:
		if full := r.untriedReserves(); full != 0 {
			r.useReserves(full, now, fx)
			return
		}
		// A replica that rejects because of a promise is healthy, so the read can still succeed.
		if preempted, _, above := r.repairs.preempted(); preempted {
			r.contend(above, now, fx)
			return
		}
		r.waitOrFail(&r.repairs, "write back for read", now, fx)
	}
}

// committed reports whether so many replicas have accepted r.best, the highest version found, that it cannot be lost.
func (r *Read) committed() bool {
	accepted := r.repairs.tally.yes &^ r.votedLower
	t := tally{quorums: r.quorums(coord.Quorum), yes: accepted | r.holders()}
	if r.mode == ModeCopy {
		// Until the topology change ends, every Paxos prepare asks a quorum of the old replicas, and so finds r.best.
		t.quorums = quorums{{r.sets[0].members, r.sets[0].fence}}
	}
	return t.verdict() == won
}

// retryPreemptedRepairs repeats the write-back on replicas that rejected it for a Paxos promise, once the version is
// known to be committed. A committed version overrides promises.
func (r *Read) retryPreemptedRepairs(fx *Effects) {
	if !r.hasValue {
		return // A higher version was found after the response. Without its value, it would be stored as empty.
	}
	for i := range r.Targets {
		rejected := r.repairs.tally.no.has(i) && isPreempted(r.repairs.errs[i])
		if rejected && r.committed() {
			r.repairAgain(i, fx)
		}
	}
}

const (
	// maxRereads is how often a read begins again after a promise has blocked its write-back, before it runs Paxos.
	maxRereads = 3
	// rereadReserve keeps time for Paxos: a read whose write-back was rejected begins again only if this many
	// attempts, each as long as the last, fit into the remaining time.
	rereadReserve = 16
)

// mayReread reports whether a read whose write-back a Paxos promise has blocked may begin again.
func (r *Read) mayReread(now Instant) bool {
	switch {
	case r.mode != ModeRead:
		return false // The other modes must commit the version that was found.
	case r.inFlight != 0:
		return false // A late response would be taken for the response to a new call.
	case r.best.Ballot() == r.preempted:
		return false // The read has found the same version twice, so nobody else is about to commit one.
	}
	leavesTimeForPaxos := rereadReserve*(now-r.began) < r.deadline-now
	return r.rereads < maxRereads && leavesTimeForPaxos
}

// contend continues a read whose write-back was rejected because of a conditional change. Usually the change is
// committed a moment later, so the read begins again, which delays nobody else. As a last resort the read becomes a
// conditional operation that changes nothing, with ballots above the given timestamp.
func (r *Read) contend(above int64, now Instant, fx *Effects) {
	if !r.mayReread(now) {
		r.beginPaxos(above, now, fx)
		return
	}
	r.rereads++
	r.preempted = r.best.Ballot()
	r.Restart(now, fx)
}

// beginPaxos continues the read with rounds of Paxos, whose ballots are above the given timestamp.
func (r *Read) beginPaxos(above int64, now Instant, fx *Effects) {
	r.stage = readContending
	r.proposer = &proposer{
		ReplicaPlan: &r.ReplicaPlan,
		hlc:         r.hlc,
		chooser:     r,
		deadline:    r.deadline,
		read:        precedingRead{restores: r.restores(), repeats: !r.restores(), wall: r.wall},
		above:       max(above, r.best.Timestamp),
	}
	// A version cannot be proposed without its value, or without the other versions of its multi-key round.
	if r.hasValue && !r.mayBePartOfRound() {
		r.proposer.read.found = r.best
	}

	r.proposer.begin(now, fx)
	r.concludePaxos(fx)
}

func (r *Read) needsValue() bool { return true }

// choose keeps the found version, unless the read restores a later change from a backup. A locked version is always
// kept, because the lock's transaction may have committed an even later change.
func (r *Read) choose(found *coord.Version, _ coord.Ballot) (coord.Version, choice) {
	if !r.supersedes(&found.Head) || found.Lock != nil {
		return coord.Version{}, keepVersion
	}
	restored := *r.transfer.Restored
	restored.History = restored.Repeated()
	return restored, changeValue
}

// concludePaxos ends the read if the read's Paxos rounds have ended.
func (r *Read) concludePaxos(fx *Effects) {
	p := r.proposer
	if r.stage != readContending || p.stage != proposerEnded {
		return
	}
	if p.err != nil {
		r.fail(p.err, fx)
		return
	}
	r.adopt(p.result(), true, false)
	r.respond(fx)
}

// repairInBackground repairs stale replicas after the response, once all asked replicas have responded or failed.
func (r *Read) repairInBackground(fx *Effects) {
	if r.stage != readResponded || r.asks.outstanding() != 0 {
		return
	}
	if !r.best.Exists() || r.stale() == 0 {
		return
	}

	if r.hasValue {
		r.repairStale(fx)
	} else if unasked := r.unaskedSources(); unasked != 0 {
		r.fetchFrom(unasked.first(), fx) // The repair follows when the value arrives.
	}
}

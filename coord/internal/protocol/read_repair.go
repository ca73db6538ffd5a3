package protocol

import (
	"errors"

	"github.com/pairdb/coordinator/coord"
)

// writeBack sends the highest version found to the stale replicas, and also to further replicas if a majority needs
// more. The read responds when a majority holds the version.
func (r *Read) writeBack(now Instant, fx *Effects) {
	r.repairStale(fx)
	for {
		i, ok := r.repairs.next()
		if !ok {
			break
		}
		r.repair(i, fx)
	}
	r.decideWriteBack(now, fx)
}

func (r *Read) repairStale(fx *Effects) {
	for left := r.stale() &^ r.repairs.asked &^ r.repairs.tally.no; left != 0; left = left.without(left.first()) {
		r.repair(left.first(), fx)
	}
}

func (r *Read) repair(i int, fx *Effects) {
	intent := coord.IntentPropose
	if r.committed() {
		intent = coord.IntentRepair
	}
	r.repairs.asked = r.repairs.asked.With(i)
	r.call(coord.CallApply, intent, PhaseRepair, i, fx)
}

func (r *Read) repairReply(i int, err error, now Instant, fx *Effects) {
	if err != nil {
		r.repairs.fail(i, err)
	} else {
		r.repairs.tally.ack(i)
	}
	r.insist(fx)
	if r.stage == readWritingBack {
		r.writeBack(now, fx)
	}
}

func (r *Read) decideWriteBack(now Instant, fx *Effects) {
	switch r.repairs.tally.verdict() {
	case pending:
		if !r.repairs.contested() {
			r.giveUp = 0
		} else if !r.giveUp.lasts(now, preemptedWait) {
			r.contend(now, fx)
		}
	case won:
		r.giveUp = 0
		if !r.awaitRepair || !r.lingers(r.repairs.outstanding(), now) {
			r.respond(fx)
		}
	case lost:
		if r.contend(now, fx) || r.awaitsReplicas(&r.repairs, now) {
			return
		}
		r.fail(r.repairs.shortfall("write back for read", &r.ReplicaPlan), fx)
	}
}

// committed reports whether so many replicas hold exactly r.best, the highest version found, that it cannot be lost.
func (r *Read) committed() bool {
	t := tally{groups: r.at(coord.Quorum), yes: r.repairs.tally.yes & r.repairs.asked &^ r.sentLower}
	if r.mode == ModeCopy {
		// Until the topology change ends, every Paxos prepare asks a quorum of the old replicas, and so finds r.best.
		t.groups = groups{{r.sets[0].members, r.sets[0].fence}}
	}
	for i := range r.Targets {
		if r.heads[i].Compare(&r.best.Head) == 0 {
			t.ack(i)
		}
	}
	return t.verdict() == won
}

// insist repeats the write-back on replicas that rejected it for a Paxos promise, once the version is known committed.
func (r *Read) insist(fx *Effects) {
	for i := range r.Targets {
		preempted := (*coord.PreemptedError)(nil)
		if r.repairs.tally.no.has(i) && errors.As(r.repairs.errs[i], &preempted) && r.committed() {
			r.repairs.tally.no, r.repairs.errs[i] = r.repairs.tally.no.without(i), nil
			r.repair(i, fx)
		}
	}
}

const (
	// maxRereads is how often a read begins again after a Paxos promise has blocked its write-back, before it runs Paxos.
	maxRereads = 3
	// rereadReserve keeps time for Paxos: a read whose write-back was rejected begins again only if this many
	// attempts, each as long as the last, fit into the remaining time.
	rereadReserve = 16
)

// mayReread reports whether a read whose write-back a Paxos promise has blocked may begin again. Only ModeRead may,
// because the other modes must commit the version that was found. If a read finds the same version twice, nobody else
// is about to commit that version.
func (r *Read) mayReread(now Instant) bool {
	return r.mode == ModeRead && r.pending == 0 && r.best.Ballot() != r.preempted &&
		r.rereads < maxRereads && rereadReserve*(now-r.began) < r.deadline-now
}

// contend continues a read whose write-back was rejected because of a conditional change, and reports false if
// there was no such rejection. Usually the change is committed a moment later, so the read begins again, which
// delays nobody else. As a last resort the read becomes a conditional operation that changes nothing.
func (r *Read) contend(now Instant, fx *Effects) bool {
	preempted, _, above := r.repairs.preempted()
	if !preempted {
		return false
	}
	if r.mayReread(now) {
		r.rereads, r.preempted = r.rereads+1, r.best.Ballot()
		r.Restart(now, fx)
	} else {
		r.compete(above, now, fx)
	}
	return true
}

// compete continues the read with rounds of Paxos, whose ballots are above the given timestamp.
func (r *Read) compete(above int64, now Instant, fx *Effects) {
	r.stage = readContending
	r.proposer = &proposer{ReplicaPlan: &r.ReplicaPlan, hlc: r.hlc, chooser: r,
		deadline: r.deadline, roundTrip: r.hedgeAfter,
		above: max(above, r.best.Timestamp), restores: r.restores(), repeats: !r.restores(), judged: r.wall}
	if r.value {
		r.proposer.seen = r.best
	}
	r.proposer.begin(now, fx)
	r.conclude(fx)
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

// conclude ends the read if the read's Paxos rounds have ended.
func (r *Read) conclude(fx *Effects) {
	c := r.proposer
	switch {
	case r.stage != readContending || c.stage != proposerEnded:
	case c.err != nil:
		r.fail(c.err, fx)
	default:
		r.best, r.value = *c.result(), true
		r.respond(fx)
	}
}

// checkBackground repairs stale replicas after the response, once all asked replicas have responded or failed.
func (r *Read) checkBackground(fx *Effects) {
	if r.stage != readResponded {
		return
	}
	if r.asks.outstanding() != 0 || !r.best.Exists() || r.stale() == 0 {
		return
	}
	if r.value {
		r.repairStale(fx)
		return
	}
	if i := r.holders() &^ r.fetches.asked &^ r.fetches.tally.no; i != 0 {
		r.fetches.asked = r.fetches.asked.With(i.first())
		r.valued = r.valued.With(i.first())
		r.call(coord.CallRead, 0, phaseFetch, i.first(), fx)
	}
}

package engine

import (
	"errors"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// writeBack sends best to the stale replicas, and also to the others if the
// stale ones are not enough for a majority. The read answers when a majority
// holds it.
func (r *read) writeBack(now instant, fx *effects) {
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

func (r *read) repairStale(fx *effects) {
	for left := r.stale() &^ r.repairs.asked &^ r.repairs.tally.no; left != 0; left = left.without(left.first()) {
		r.repair(left.first(), fx)
	}
}

func (r *read) repair(i int, fx *effects) {
	if mutant.Planted == mutant.RepairRestamped && r.repairs.asked == 0 {
		r.best.Timestamp++
	}
	intent := coord.IntentPropose
	if r.committed() || mutant.Planted == mutant.RepairDecides {
		intent = coord.IntentRepair
	}
	if mutant.Planted == mutant.RepairAsWrite {
		intent = coord.IntentWrite
	}
	r.repairs.asked = r.repairs.asked.with(i)
	r.call(coord.CallApply, intent, phaseRepair, i, fx)
}

func (r *read) repairReply(i int, err error, now instant, fx *effects) {
	if err != nil {
		r.repairs.refuse(i, err)
	} else {
		r.repairs.tally.ack(i)
	}
	r.insist(fx)
	if r.stage == readWritingBack {
		r.writeBack(now, fx)
	}
}

func (r *read) decideWriteBack(now instant, fx *effects) {
	switch r.repairs.tally.verdict() {
	case won:
		if r.awaitRepair && r.repairs.outstanding() != 0 {
			return
		}
		r.answer(fx)
	case lost:
		if r.contend(now, fx) || r.awaits(&r.repairs, now) {
			return
		}
		r.fail(r.repairs.shortfall("write back for read", &r.subject), fx)
	}
}

// committed reports whether so many replicas hold exactly best that it cannot disappear.
func (r *read) committed() bool {
	t := tally{groups: r.at(coord.Quorum), yes: r.repairs.tally.yes & r.repairs.asked}
	if r.errand == errandCopy {
		// Until the change ends, every prepare asks a quorum of the old replicas, and finds it.
		t.groups = groups{{r.sides[0].members, r.sides[0].fence}}
	}
	for i := range r.targets {
		if r.heads[i].Compare(&r.best.Head) == 0 {
			t.ack(i)
		}
	}
	return t.verdict() == won
}

// insist sends best again to the replicas that refused it because of a promise, once it is
// known to be committed.
func (r *read) insist(fx *effects) {
	for i := range r.targets {
		if outbid := (*coord.PreemptedError)(nil); r.repairs.tally.no.has(i) && errors.As(r.repairs.errs[i], &outbid) && r.committed() {
			r.repairs.tally.no, r.repairs.errs[i] = r.repairs.tally.no.without(i), nil
			r.repair(i, fx)
		}
	}
}

const (
	// maxRereads is how often a read begins again before it competes with edits for a ballot.
	maxRereads = 3
	// rereadReserve is how many attempts like the last one must fit into the remaining
	// time, so that enough is left to compete.
	rereadReserve = 16
)

// mayReread reports whether an outbid read may begin again. An errand may not, because
// it must settle the version that it has found. If a read finds the same version
// twice, nobody else is about to settle it.
func (r *read) mayReread(now instant) bool {
	return r.errand == noErrand && r.pending == 0 && r.best.Ballot() != r.outbid &&
		r.rereads < maxRereads && rereadReserve*(now-r.began) < r.deadline-now
}

// contend continues a read whose write-back was refused because of a conditional change.
// It reports false if that is not so. Usually the change is committed a moment later, so
// the read begins again, which holds nobody up. As a last resort it becomes a conditional
// operation that changes nothing.
func (r *read) contend(now instant, fx *effects) bool {
	outbid, _, above := r.repairs.outbid()
	if !outbid {
		return false
	}
	if r.mayReread(now) {
		r.rereads, r.outbid = r.rereads+1, r.best.Ballot()
		r.restart(now, fx)
	} else {
		r.compete(above, now, fx)
	}
	return true
}

// compete continues as a conditional operation whose ballots are above a timestamp.
func (r *read) compete(above int64, now instant, fx *effects) {
	r.stage = readContending
	r.contest = &conditional{subject: &r.subject, issuer: r.issuer, chooser: r, deadline: r.deadline, trip: r.hedge,
		above: max(above, r.best.Timestamp), restores: r.restores()}
	if r.value {
		r.contest.seen = r.best
	}
	r.contest.begin(now, fx)
	r.conclude(fx)
}

// needsValue implements chooser.
func (r *read) needsValue() bool { return true }

// choose implements chooser. Only a version from a backup replaces what was found, if it is
// newer.
func (r *read) choose(found *coord.Version, _ coord.Ballot) (coord.Version, bool) {
	if !r.supersedes(&found.Head) {
		return coord.Version{}, false
	}
	restored := *r.transfer.restored
	restored.History = restored.Repeated()
	return restored, true
}

// conclude ends the read if its conditional operation has ended.
func (r *read) conclude(fx *effects) {
	c := r.contest
	switch {
	case r.stage != readContending || c.stage != conditionalEnded:
	case c.err != nil:
		r.fail(c.err, fx)
	default:
		r.best, r.value = *c.result(), true
		r.answer(fx)
	}
}

// checkBackground repairs stale replicas after the answer, once all replicas
// that were asked have answered or failed.
func (r *read) checkBackground(fx *effects) {
	if r.stage != readAnswered {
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
		r.fetches.asked = r.fetches.asked.with(i.first())
		r.valued = r.valued.with(i.first())
		r.call(coord.CallRead, 0, phaseFetch, i.first(), fx)
	}
}

package protocol

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// hedge asks one more replica, so that the read's current phase can end without the slow replicas.
func (r *Read) hedge(now Instant, fx *Effects) {
	r.hedgeAt = Never
	if r.stage == readAsking && r.restores() {
		r.hurried = true
		r.settleOnce(now, fx)
		return
	}
	var reserves Set
	switch r.stage {
	case readAsking:
		reserves = r.asks.reserves()
	case readFetching:
		reserves = r.holders() &^ r.fetches.asked &^ r.fetches.tally.no
		if reserves == 0 && r.mode == ModeRead {
			r.bypassHolders(now, fx)
		}
	case readWritingBack:
		reserves = r.repairs.reserves()
	}
	if reserves == 0 {
		return
	}
	if !r.overdue && !r.hedges.take() {
		// The coordinator's budget of hedged calls is used up, so the read hedges only after SilentAfter of silence.
		r.overdue, r.hedgeAt = true, now.Add(SilentAfter)
		return
	}
	switch i := reserves.first(); r.stage {
	case readAsking:
		r.askValue(i, fx)
	case readFetching:
		r.fetch(now, fx)
	case readWritingBack:
		r.repair(i, fx)
	}
	fx.hedged()
	r.overdue, r.hedgeAt = true, nextHedge(now, r.hedgeAfter)
}

func (r *Read) askValue(i int, fx *Effects) {
	r.asks.asked, r.valued = r.asks.asked.With(i), r.valued.With(i)
	r.call(coord.CallRead, 0, phaseRead, i, fx)
}

// bypassHolders continues a read after all replicas with the highest version have stopped responding before sending
// the value. The read asks the other replicas. If enough of those respond without that version, the read continues as
// if the holders' responses had been lost. That is safe, because the version was neither returned nor sent to anybody.
func (r *Read) bypassHolders(now Instant, fx *Effects) {
	if !r.giveUp.lasts(now, RequestStragglerWait) {
		others := r.asks.tally
		others.yes &^= r.holders()
		if others.verdict() == won {
			r.forgetHolders()
			r.settle(now, fx)
		}
	} else if left := r.asks.unasked(); left != 0 {
		r.askValue(left.first(), fx)
		fx.hedged()
		r.hedgeAt = nextHedge(now, r.hedgeAfter)
	}
}

// forgetHolders marks the replicas with the highest version as failed, and sets r.best to the highest of the others.
func (r *Read) forgetHolders() {
	silent := r.holders()
	r.asks.tally.yes &^= silent
	r.best = coord.Version{}
	for i := range r.Targets {
		if silent.has(i) {
			r.heads[i] = coord.Head{}
			r.asks.fail(i, errNoResponse)
		} else if r.heads[i].Compare(&r.best.Head) > 0 {
			r.best.Head = r.heads[i]
		}
	}
	r.value = !r.best.Exists() || r.best.Tombstone || r.best.Stripped
}

// stopWaiting continues the read without the replicas that have not responded in time.
func (r *Read) stopWaiting(now Instant, fx *Effects) {
	switch r.stage {
	case readAsking:
		r.settleOnce(now, fx)
	case readFetching:
		r.bypassHolders(now, fx)
	case readWritingBack:
		r.decideWriteBack(now, fx)
	}
}

// lingers reports whether a phase of the read that has its quorum still waits for the outstanding replicas.
// The outstanding calls take effect even if the read stops waiting.
func (r *Read) lingers(outstanding Set, now Instant) bool {
	if r.mode == ModeCopy && r.stage == readAsking && r.sets[0].lossy {
		return outstanding != 0
	}
	outstanding &^= r.stragglers
	for i := range r.Targets {
		if r.Targets[i].Lag >= r.stragglerWait() {
			outstanding = outstanding.without(i)
		}
	}
	if outstanding != 0 && r.linger.lasts(now, min(r.stragglerWait(), time.Duration(r.deadline-now)/2)) {
		return true
	}
	r.stragglers |= outstanding
	r.linger = 0
	return false
}

func (r *Read) stragglerWait() time.Duration {
	if r.awaitRepair && (r.mode == ModeCopy || r.mode == ModeRepair) {
		return MaintenanceStragglerWait
	}
	return RequestStragglerWait
}

// WaitedInVain returns how long the read has waited without success for replica i after having a quorum, or 0.
// The caller passes the duration to later reads as Target.Lag.
func (r *Read) WaitedInVain(i int) time.Duration {
	if !r.stragglers.has(i) {
		return 0
	}
	return r.stragglerWait()
}

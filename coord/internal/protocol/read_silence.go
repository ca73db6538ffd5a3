package protocol

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// hedge asks one more replica, so that the read's current phase can end without the slow replicas.
func (r *Read) hedge(now Instant, fx *Effects) {
	r.hedging.at = Never
	if r.stage == readAsking && r.restores() {
		// A restore has asked every replica already. All it can do about a slow one is to stop waiting for it.
		r.quorumSuffices = true
		r.settleIfReady(now, fx)
		return
	}

	targets := r.hedgeTargets()
	if targets == 0 {
		// No other replica is known to have the value. A plain read may do without that version: if a quorum of
		// other replicas lacks it, no quorum has acknowledged it. The other modes exist to copy the highest version.
		if r.stage == readFetching && r.mode == ModeRead {
			r.bypassHolders(now, fx)
		}
		return
	}

	allowed := r.hedging.fire(r.hedges, now, r.hedgeAfter)
	if !allowed {
		return // The budget of hedged calls is used up, and the timer fires again later.
	}
	switch r.stage {
	case readAsking:
		r.askValue(targets.first(), fx) // The slow replica may be the one that was asked for the value.
	case readFetching:
		r.fetchFrom(targets.first(), fx)
	case readWritingBack:
		r.repair(targets.first(), fx)
	}
	fx.markHedge()
}

// hedgeTargets returns the unasked replicas that could help the read's current phase to end.
func (r *Read) hedgeTargets() Set {
	switch r.stage {
	case readAsking:
		return r.asks.hedgeTargets()
	case readFetching:
		return r.unaskedSources()
	case readWritingBack:
		return r.repairs.hedgeTargets()
	}
	return 0
}

// bypassHolders continues a read after all replicas with the highest version have stopped responding before sending
// the value. The read asks the other replicas. If enough of those respond without that version, the read continues as
// if the holders' responses had been lost. That is safe, because the version was neither returned nor sent to anybody.
func (r *Read) bypassHolders(now Instant, fx *Effects) {
	waiting := r.giveUp.run(now, RequestStragglerWait)
	if waiting {
		// The holders may only be slow. Meanwhile the read collects the responses that it would need without them.
		if unasked := r.asks.unasked(); unasked != 0 {
			r.askValue(unasked.first(), fx)
			fx.markHedge()
			r.hedging.at = nextHedge(now, r.hedgeAfter)
		}
		return
	}

	others := r.asks.tally
	others.yes &^= r.sources()
	if others.verdict() == won {
		r.forgetHolders()
		r.settle(now, fx)
	}
}

// forgetHolders marks the replicas with the highest version as failed, and sets r.best to the highest of the others.
func (r *Read) forgetHolders() {
	silent := r.sources()
	r.asks.tally.yes &^= silent
	for i := range silent.all() {
		r.heads[i] = coord.Head{}
		r.asks.fail(i, errNoResponse)
	}

	var highest coord.Version
	promised := false
	for i := range r.Targets {
		switch order := r.heads[i].Compare(&highest.Head); {
		case order > 0:
			highest.Head = r.heads[i]
			promised = r.withPromise.has(i)
		case order == 0:
			promised = promised || r.withPromise.has(i)
		}
	}
	r.adopt(&highest, !highest.HasValue(), promised)
}

// stopWaiting continues the read without the replicas that have not responded in time.
func (r *Read) stopWaiting(now Instant, fx *Effects) {
	switch r.stage {
	case readAsking:
		r.settleIfReady(now, fx)
	case readFetching:
		r.bypassHolders(now, fx)
	case readWritingBack:
		r.decideWriteBack(now, fx)
	}
}

// awaitStragglers lets a phase that has its quorum wait for the outstanding replicas, and reports whether the wait
// goes on. The outstanding calls take effect even if the read stops waiting.
func (r *Read) awaitStragglers(outstanding Set, now Instant) (waiting bool) {
	// If quorums need not intersect, any replica may hold the only copy of a version, so a copy leaves none out.
	if r.mode == ModeCopy && r.stage == readAsking && r.sets[0].lossy {
		return outstanding != 0
	}

	// A replica that this read or a recent one has given up on is skipped, or it would delay every phase of every key.
	outstanding &^= r.stragglers
	for i := range r.Targets {
		if r.Targets[i].Lag >= r.stragglerWait() {
			outstanding = outstanding.without(i)
		}
	}

	if outstanding != 0 {
		// Half of the remaining time is kept for the phases that follow.
		waiting = r.linger.run(now, min(r.stragglerWait(), time.Duration(r.deadline-now)/2))
	}
	if !waiting {
		r.stragglers |= outstanding
		r.linger = 0
	}
	return waiting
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

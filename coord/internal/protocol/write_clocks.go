package protocol

import "github.com/pairdb/coordinator/coord"

// openClocks begins the phase that asks which versions the replicas hold. It needs a majority, except at coord.One.
func (w *Write) openClocks() {
	level := coord.Quorum
	if w.level == coord.One {
		level = coord.One
	}
	w.clocks.open(w.Targets, w.at(level))
}

// reachable reports whether enough replicas can be reached for the level. If not, the write waits or fails before
// sending anything, so that the version does not end up on too few replicas.
func (w *Write) reachable(now Instant, fx *Effects) bool {
	if w.sends.tally.verdict() != lost {
		return true
	}
	if !w.awaitsReplicas(&w.sends, now) {
		w.fail(w.unsent(), w.sends.shortfall(w.phaseName(), &w.ReplicaPlan), fx)
	}
	return false
}

func (w *Write) askClocks(now Instant, fx *Effects) {
	if !w.reachable(now, fx) {
		return
	}
	if w.clocks.tally.verdict() == lost {
		if !w.awaitsReplicas(&w.clocks, now) {
			w.fail(w.unsent(), w.clocks.shortfall("read clocks for "+w.phaseName(), &w.ReplicaPlan), fx)
		}
		return
	}
	for {
		i, ok := w.clocks.next()
		if !ok {
			return
		}
		fx.call(coord.CallHead, 0, PhaseClocks, i)
	}
}

func (w *Write) clockReply(i int, held *coord.Version, err error, now Instant, fx *Effects) {
	if w.clocksOK || w.stage != writeGathering && w.stage != writeWaiting {
		return
	}
	if err != nil {
		w.clocks.fail(i, err)
		if w.stage == writeGathering {
			w.askClocks(now, fx)
		}
		return
	}
	w.observe(&held.Head)
	w.clocks.tally.ack(i)
	w.clocksOK = w.clocks.tally.verdict() == won && !w.yields(now)
	w.proceed(now, fx)
}

// yields reports whether a transaction that began earlier has claimed the key (coord.Priority). Sending the version
// would replace that transaction's lock, so the write instead asks for the replicas' versions again after a round trip.
func (w *Write) yields(now Instant) bool {
	if w.oldestPriority.Exclusive && w.since == 0 {
		w.since = coord.NewSince(w.hlc.wall())
	}
	w.yielded = w.oldestPriority.HoldsBack(w.since)
	w.oldestPriority = (coord.Priority{})
	if w.yielded {
		w.openClocks()
		w.hedgeAt = now.Add(w.hedgeAfter)
	}
	return w.yielded
}

func (w *Write) observe(held *coord.Head) {
	if !held.Exists() {
		return
	}
	w.conflict.note(&w.seen, held)
	if held.Compare(&w.seen) > 0 {
		w.seen = *held
	}
	w.joined = w.joined.Join(held.Clock)
}

// proceed issues the new version once the replicas' versions are known and the idempotency record is reserved.
func (w *Write) proceed(now Instant, fx *Effects) {
	if w.stage != writeGathering || !w.clocksOK || !w.owns || !w.reachable(now, fx) {
		return
	}
	w.issue(max(w.seen.Timestamp, w.lowWaterMark))
	if w.idempotent {
		w.stage = writeAssigning
		w.assignSent = true
		fx.Store = StepAssignVersion
		return
	}
	w.send(now, fx)
}

// issue creates the write's version, with a higher timestamp than the argument.
func (w *Write) issue(seen int64) {
	h, intent := w.hlc.issue(w.token, w.keyspace, w.key, seen, w.joined, w.delete)
	switch {
	case w.ttl == 0:
	case intent == coord.IntentWrite:
		h.Expires = h.Timestamp + int64(w.ttl)
	default: // The version's timestamp is far in the future, so the TTL counts from the wall clock.
		if h.Expires = w.hlc.wall().Add(w.ttl).UnixNano(); h.Expires <= h.Timestamp {
			h.History = h.Repeated()
		}
	}
	w.version, w.intent = coord.Version{Head: h, Value: w.value}, intent
}

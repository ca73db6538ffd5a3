package sim

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// lateDelivery is a version that a replica has missed. It arrives once the
// replica is available, unless its coordinator has crashed or the lifetime of a
// hint has passed. The protocol assumes no more than this of package handoff.
type lateDelivery struct {
	call    simCall
	expires protocol.Instant
}

// noteMissed checks a version that a replica has missed, and delivers it late.
func (a *simAttempt) noteMissed(target int, hint *coord.Hint) {
	s := a.s
	k := s.keyNamed(a.key.tenant, hint.Key)
	version := &hint.Version
	record := k.records[identityOf(&version.Head)]
	intent := coord.IntentPropose
	if record == nil || record.forbidden {
		s.violate(k, "outcome", "attempt %d hints %s, which is not applied", a.serial, s.name(&version.Head))
		return
	}
	if hint.Committed {
		intent = coord.IntentRepair
	}
	if s.withoutHints {
		return
	}
	n := a.peers[target].Replica.(*simLink).n
	if s.traced(k) {
		s.note(k, "attempt %d hints %s for %s", a.serial, s.name(&version.Head), n.id)
	}
	late := &lateDelivery{expires: a.deadline.Add(s.swarm.hintLifetime - s.swarm.timeout), call: simCall{
		s: s, c: a.c, process: a.c.process, n: n, key: k, epoch: a.replicaPlan().Epoch,
		kind: coord.CallApply, intent: intent, version: *version, record: record,
	}}
	late.schedule()
}

func (d *lateDelivery) schedule() {
	s := d.call.s
	s.plan(s.now.Add(s.upTo(400*time.Millisecond)), d)
}

func (d *lateDelivery) happen() {
	call := &d.call
	s := call.s
	c := call.c
	n := call.n
	switch {
	case d.expires <= s.now:
		s.figures.expiredHints++
	case !c.up || c.process != call.process || n.dead:
	case n.failing() || c.links[n.index].cutOut > s.now:
		d.schedule()
	default:
		n.apply(call)
		if call.err != nil && compareIdentity(&n.data[call.key.index].version.Head, &call.version.Head) < 0 {
			s.figures.unfinished++
		}
	}
}

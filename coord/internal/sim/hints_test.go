package sim

import (
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// simHint is a version that a node has missed. As in handoff, a coordinator
// keeps hints in memory until the metadata store has them. After that, any
// coordinator may replay them.
type simHint struct {
	node    string // id
	key     *simEntry
	version coord.Version
	record  *record
	intent  coord.Intent
	ends    protocol.Instant // end of its lifetime, which counts from the start of the write
}

// newer adds a hint to others, and keeps only the newest for each node and
// key.
func newer(hints []*simHint, h *simHint) []*simHint {
	for i, old := range hints {
		if old.node == h.node && old.key == h.key {
			if compareIdentity(&old.version.Head, &h.version.Head) < 0 {
				hints[i] = h
			}
			return hints
		}
	}
	return append(hints, h)
}

// noteMissed creates a hint for a replica that missed a write's version.
func (a *simAttempt) noteMissed(target int, hint *coord.Hint) {
	s, c := a.s, a.c
	version := &hint.Version
	record, intent := a.key.records[identityOf(&version.Head)], coord.IntentPropose
	if hint.Committed {
		intent = coord.IntentRepair
	}
	n := a.peers[target].Replica.(*simLink).n
	if s.traced(a.key) {
		s.note(a.key, "attempt %d hints %s for %s", a.serial, s.name(&version.Head), n.id)
	}
	if record == nil || record.forbidden {
		s.violate(a.key, "outcome", "attempt %d hints %s, which is not applied", a.serial, s.name(&version.Head))
		return
	}
	ends := a.deadline.Add(s.swarm.hintLifetime - s.swarm.timeout)
	c.pending = newer(c.pending, &simHint{n.id, a.key, *version, record, intent, ends})
	if !c.flushing {
		c.flushing = true
		s.plan(s.now.Add(s.upTo(20*time.Millisecond)), &simFlush{c, c.process})
	}
}

// simFlush stores a coordinator's hints.
type simFlush struct {
	c       *simCoordinator
	process uint32
}

func (f *simFlush) happen() {
	c := f.c
	s := c.s
	switch {
	case c.process != f.process || !c.up:
	case c.pausedUntil > s.now:
		s.plan(c.pausedUntil, f)
	case s.metadata.downUntil > s.now:
		s.plan(s.now.Add(100*time.Millisecond), f)
	default:
		for _, h := range c.pending {
			s.hints = newer(s.hints, h)
		}
		c.pending, c.flushing = c.pending[:0], false
	}
}

// replayHints makes a coordinator send stored hints, again and again.
func (s *sim) replayHints() {
	s.after(s.upTo(400*time.Millisecond), func() {
		if s.healed {
			return
		}
		if c := s.coordinators[s.IntN(len(s.coordinators))]; c.up && c.pausedUntil <= s.now && s.metadata.downUntil <= s.now {
			c.replay()
		}
		s.replayHints()
	})
}

// replay sends stored hints to the current owners of their keys, as handoff
// does.
func (c *simCoordinator) replay() {
	s := c.s
	v := c.view
	s.hints = slices.DeleteFunc(s.hints, func(h *simHint) bool {
		if h.ends <= s.now {
			s.figures.expiredHints++
		}
		return h.ends <= s.now
	})
	for _, h := range s.hints {
		if !c.ready(h.key) {
			c.load(h.key.tenantIndex, func(error) {})
			continue
		}
		var where cluster.Placement
		t := &c.tenants[h.key.tenantIndex]
		v.Place(&where, t.Keyspace, h.key.token, t.ReplicationFactor)
		// While the key's replicas change, both replica sets receive the hint.
		targets := where.Peers()
		at := slices.IndexFunc(targets, func(p *cluster.Peer) bool { return p.Replica.(*simLink).n.id == h.node })
		if at >= 0 && where.PendingCount == 0 {
			targets = targets[at : at+1]
		}
		if slices.ContainsFunc(targets, func(p *cluster.Peer) bool { return p.Replica.Unavailable() != nil }) {
			continue
		}
		left, failed := len(targets), false
		for _, p := range targets {
			l := p.Replica.(*simLink)
			call := c.newCall(l, coord.CallApply, h.key, v.Topology.Epoch, h.version, h.record)
			call.intent = h.intent
			call.then = func(call *simCall) {
				left--
				if outbid := (*coord.PreemptedError)(nil); errors.As(call.err, &outbid) {
					s.figures.unfinished++
				} else {
					failed = failed || call.err != nil
				}
				if stale := (*coord.StaleRingError)(nil); errors.As(call.err, &stale) {
					c.refresh(nil)
				}
				if left == 0 && !failed {
					if at := slices.Index(s.hints, h); at >= 0 {
						s.hints = slices.Delete(s.hints, at, at+1)
					}
				}
			}
			if s.traced(h.key) {
				s.note(h.key, "a hint for %s is replayed: %s", h.node, call)
			}
			call.depart()
		}
	}
}

// simReplayTimeout limits the delivery of a hint.
const simReplayTimeout = 3 * time.Second

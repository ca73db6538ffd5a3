package sim

import (
	"time"

	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// forgetTombstone makes some replicas of a key drop a tombstone or an expired
// value, so that operations meet low-water marks. The protocol assumes only that
// all replicas have held the version for the grace period. Package gc
// establishes this, and ops/test/cluster tests it.
func (s *sim) forgetTombstone() {
	c := s.coordinators[s.IntN(len(s.coordinators))]
	k := s.keys[s.IntN(len(s.keys))]
	if s.metadata.topology.Current() != nil {
		return
	}
	p := s.natural(k)
	dead := p.current[0].data[k.index].record
	for _, n := range p.current {
		held := &n.data[k.index]
		wall := n.clock.read(s.now)
		if held.record != dead {
			if c.up && c.pausedUntil <= s.now && c.ready(k) {
				c.backgroundRead(k, protocol.ModeRepair, func(error) {})
			}
			return
		}
		if dead == nil || held.version.Lock != nil || held.version.Live(time.Unix(0, wall)) ||
			held.version.Timestamp > wall || s.now < held.since.Add(s.swarm.grace) {
			return
		}
	}
	if len(p.current) < p.rf[0] {
		return
	}
	for _, n := range p.current {
		if !n.failing() && s.chance(0.9) {
			s.collected(k, dead)
			n.adoptEpoch(s.metadata.topology.Epoch)
			n.raise(k, dead.version.Timestamp)
			n.drop(k)
		}
	}
}

// enableCollection lets replicas drop tombstones. All lifetimes are so short
// that they end during a run.
func (w *swarm) enableCollection(d dice) {
	w.collect = d.spread(5*time.Millisecond, 40*time.Millisecond)
	w.timeout = d.spread(50*time.Millisecond, 400*time.Millisecond)
	w.messageLifetime = d.spread(100*time.Millisecond, 800*time.Millisecond)
	w.hintLifetime = w.timeout + d.spread(100*time.Millisecond, 800*time.Millisecond)
	w.recordLifetime = 2*w.timeout + d.spread(100*time.Millisecond, 800*time.Millisecond)
	w.grace = max(w.hintLifetime, w.recordLifetime) + w.timeout + w.messageLifetime
	w.grace += w.grace / 20 // allow for the drift of the nodes' own clocks
	w.think = d.spread(10*time.Millisecond, 100*time.Millisecond)
	w.deletes = 0.5
	w.ttls = d.pick(0, 0.2)
}

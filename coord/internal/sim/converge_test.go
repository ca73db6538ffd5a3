package sim

import (
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// converge is the second half of a run. Faults end, and everything in flight
// arrives. After that, all replicas of a key must hold the same version, and
// every coordinator must be able to write every key.
func (s *sim) converge() {
	s.heal()
	s.after(2*coord.DefaultMaxClockOffset, func() {}) // until clocks have passed everything that was promised
	s.settleAll()
	for _, c := range s.coordinators {
		if len(c.running) > 0 {
			a := c.running[0]
			s.violate(a.key, "engine", "attempt %d (%s) has not ended though nothing is left to happen", a.serial, a.op)
			return
		}
	}
	s.finishChange()
	for _, c := range s.coordinators {
		if c.hlc.Latest()-c.wall().UnixNano() > int64(coord.DefaultMaxClockOffset)/2 {
			// Its first write would be rejected, and would make it acquire a
			// new incarnation. Here every first write must succeed.
			c.renew()
		}
	}
	if s.swarm.transactions > 0 {
		s.checkRecovered()
	}
	if s.figures.faults[faultCoordinatorCrash] == 0 && s.figures.expiredHints == 0 && s.figures.unfinished == 0 &&
		s.swarm.churn == 0 && s.swarm.transactions == 0 {
		// No coordinator has died with hints in memory, so hints must be
		// enough. A multi-key round leaves no hints for the keys that it only reads, or when it is refused.
		s.checkConverged("after healing and the delivery of hints")
	}
	// Reads make the remaining replicas equal.
	s.withoutHints = true
	s.readAll()
	s.checkConverged("after healing and a read of every key")
	// A node outside the quorum needs hints if it has promised more than the new versions exceed.
	s.withoutHints = !slices.ContainsFunc(s.nodes, (*simReplica).promisedAhead)
	expired := s.figures.expiredHints
	s.checkLive()
	if s.figures.expiredHints > expired {
		s.readAll()
	}
	s.checkConverged("after a write to every key without faults")
}

func (s *sim) settleAll() {
	for s.violation == nil && s.step() {
	}
}

// readAll reads every key at level all, so that all replicas are compared. If
// there are too few nodes for that, it reads at quorum, which settles what the key
// holds, and at level one, which repairs the others after its response.
func (s *sim) readAll() {
	for i, k := range s.keys {
		levels := []coord.Level{coord.All}
		if p := s.natural(k); len(p.current) < simNeed(coord.Quorum, p.rf[0]) {
			levels = []coord.Level{coord.One}
		} else if len(p.current) < p.rf[0] {
			levels = []coord.Level{coord.Quorum, coord.One}
		}
		for _, level := range levels {
			s.mustSucceed(k, s.coordinators[i%len(s.coordinators)], "a read after healing", func(r *simRequest) {
				r.kind = requestGet
				r.level = level
			})
		}
	}
}

// checkLive writes every key through every coordinator.
func (s *sim) checkLive() {
	for _, c := range s.coordinators {
		for _, k := range s.keys {
			if p := s.natural(k); len(p.current) < simNeed(coord.Quorum, p.rf[0]) {
				continue
			}
			s.mustSucceed(k, c, "a write after healing", func(r *simRequest) {
				r.kind = requestPut
				r.level = coord.Quorum
				r.value = []byte("healed by " + c.id)
			})
			if s.swarm.updates > 0 && !k.leased {
				s.mustSucceed(k, c, "a conditional write after healing", func(r *simRequest) {
					r.kind = requestUpdate
					r.level = coord.Quorum
					r.value = []byte("changed by " + c.id)
				})
			}
		}
	}
}

// mustSucceed sends a request until it succeeds. The first may find more unfinished work
// than fits into a short timeout, but it leaves less to the second.
func (s *sim) mustSucceed(k *simKey, c *simCoordinator, what string, describe func(*simRequest)) {
	for tries := 1; s.violation == nil; tries++ {
		r := s.newRequest(k, nil)
		describe(r)
		s.tick++
		r.called = s.tick
		r.attempt(c, r.level)
		s.settleAll()
		if r.ok {
			return
		}
		if tries == 3 {
			s.violate(k, "liveness", "%s through %s fails %d times: %v", what, c.id, tries, r.err)
			return
		}
	}
}

// checkConverged checks P11.
func (s *sim) checkConverged(when string) {
	for _, k := range s.keys {
		if s.violation != nil {
			return
		}
		owners := s.natural(k).current
		first := &owners[0].data[k.index].version
		collected := func(h *coord.Head) bool {
			return !s.withoutHints && k.wasCollected(&k.committed) &&
				(!h.Exists() || compareIdentity(h, &k.collected.version.Head) == 0)
		}
		for _, n := range owners {
			held := &n.data[k.index].version
			switch {
			case collected(&held.Head) && collected(&first.Head):
				// A drop was lost. Anti-entropy and the next collection run in cluster tests.
			case compareIdentity(&held.Head, &first.Head) != 0 || !sameContent(held, first):
				s.violate(k, "P11", "%s, %s holds %s, but %s holds %s", when,
					n.uuid, s.name(&held.Head), owners[0].uuid, s.name(&first.Head))
			case compareIdentity(&held.Head, &k.committed) < 0 && !k.wasCollected(&k.committed):
				s.violate(k, "P11", "%s, %s holds %s, but clients knew of %s",
					when, n.uuid, s.name(&held.Head), s.name(&k.committed))
			}
		}
	}
}

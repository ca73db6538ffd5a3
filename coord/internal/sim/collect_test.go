package sim

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/gc"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// collect makes coordinators collect tombstones, key by key, as collector
// does. It also compares replicas. Otherwise some would never receive the
// tombstone.
func (s *sim) collect() {
	if s.swarm.collect == 0 {
		return
	}
	s.after(s.upTo(2*s.swarm.collect), func() {
		if s.healed {
			return
		}
		c, k := s.coordinators[s.IntN(len(s.coordinators))], s.keys[s.IntN(len(s.keys))]
		if c.up && c.pausedUntil <= s.now && c.view.Migration == nil && c.ready(k) {
			if s.chance(0.5) {
				c.runErrands(protocol.ModeRepair, c.view, []*simEntry{k}, func(error) {})
			} else {
				c.collectKey(k)
			}
		}
		s.collect()
	})
}

func (c *simCoordinator) collectKey(k *simEntry) {
	v, t := c.view, &c.tenants[k.tenantIndex]
	var where cluster.Placement
	v.Place(&where, t.Keyspace, k.token, t.ReplicationFactor)
	natural := where.Peers()
	if len(natural) < t.ReplicationFactor {
		return
	}
	req := coord.ScanRequest{
		Epoch: v.Topology.Epoch, Span: ring.Span{First: k.token, Last: k.token}, Keyspace: k.tenant, Limit: 10, DeadFor: c.s.swarm.grace,
	}
	c.scanAll(natural, req, func(answers []cluster.ScanResponse) {
		found, _ := cluster.MergeScans(answers)
		for i := range found {
			f := &found[i]
			if !gc.Collectable(f, natural) {
				continue
			}
			for _, p := range natural {
				c.dropAll(v, p, []coord.ScanItem{{Position: f.Position, Head: f.Newest}}, func(error) {})
			}
		}
	})
}

// enableCollection turns on the collection of tombstones. All lifetimes are so
// short that they end during a run.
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

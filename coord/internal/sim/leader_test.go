package sim

import (
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/rebalance"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// simLeader is a coordinator that runs topology changes, as migrations
// does. Several may do so at the same time, because the lease only avoids
// duplicate work.
type simLeader struct {
	c       *simCoordinator
	process uint32
	busy    bool

	v       *cluster.View // of the migration that it copies for
	shifts  []rebalance.RangeMove
	factors []int
	at      int
	coord.MigrationProgress
}

// keepHouse makes coordinators lead, again and again.
func (s *sim) keepHouse() {
	every := s.swarm.churn / 4
	if every == 0 {
		return
	}
	s.after(s.upTo(every), func() {
		if s.healed {
			return
		}
		if s.swarm.leaders == 1 {
			// Mostly the same coordinator keeps the lease while it is up.
			if s.holder == nil || !s.holder.up || s.chance(0.05) {
				s.holder = s.coordinators[s.IntN(len(s.coordinators))]
			}
			s.holder.lead()
		} else {
			s.coordinators[s.IntN(len(s.coordinators))].lead()
		}
		s.keepHouse()
	})
}

// lead takes the next steps, unless this coordinator is already busy with
// them.
func (c *simCoordinator) lead() {
	l := c.leader
	if !c.up || l.busy {
		return
	}
	l.busy = true
	c.refresh(func(err error) { l.next(err) })
}

// rest ends the lease holder's turn. It continues at the next one.
func (l *simLeader) rest(err error) {
	l.busy = false
	if err != nil && l.c.s.trace != nil {
		l.c.s.noteFault("%s, leading: %v", l.c.id, err)
	}
}

func (l *simLeader) next(err error) {
	c := l.c
	if err != nil {
		l.rest(err)
		return
	}
	v := c.view
	if v.Migration != nil {
		c.announce(v)
		l.prepare(v)
		return
	}
	next := topology.Next(&v.Topology)
	if next == nil {
		for i := range v.Topology.Nodes {
			if n := &v.Topology.Nodes[i]; n.CleanupEpoch != 0 && n.Status != coord.NodeInactive && (c.s.healed || c.s.chance(0.3)) {
				l.sweep(v, n.ID)
				return
			}
		}
		l.rest(nil)
		return
	}
	if must := topology.NodesToClean(&v.Topology, next); len(must) > 0 {
		l.sweep(v, must[0])
		return
	}
	l.begin(next.ID)
}

func (l *simLeader) begin(id string) {
	c := l.c
	c.change(func(t *coord.Topology) (step coord.TopologyStep, err error) {
		next := t.Migration(id)
		if next == nil || next.Status != coord.MigrationPending || t.Current() != nil || len(topology.NodesToClean(t, next)) > 0 {
			return step, cluster.ErrUnchanged
		}
		if c.s.impossible(t, next) {
			step.Next, err = topology.Fail(t, id, "it has become impossible", c.s.wallTime())
		} else {
			step.Next, err = topology.Begin(t, id, c.s.wallTime())
		}
		return step, err
	}, l.rest)
}

func (s *sim) wallTime() time.Time { return s.wall(0)() }

// impossible does what Coordinator.impossible does.
func (s *sim) impossible(t *coord.Topology, m *coord.Migration) bool {
	members := t.Members()
	switch m.Kind {
	case coord.MigrationResize:
		return m.To > members
	case coord.MigrationRemove:
		return t.Node(m.Node) == nil || !m.Force && members-1 < slices.Max(s.factors())
	case coord.MigrationReplace:
		return t.Node(m.Node) == nil
	}
	return false
}

// factors returns the tenants' replication factors, in order.
func (s *sim) factors() (factors []int) {
	for i := range s.metadata.tenants {
		factors = append(factors, s.metadata.tenants[i].ReplicationFactor)
	}
	slices.Sort(factors)
	return slices.Compact(factors)
}

// prepare reads what the copy needs.
func (l *simLeader) prepare(v *cluster.View) {
	c, s := l.c, l.c.s
	m := v.Migration
	l.v, l.at = v, 0
	var tenants []coord.Tenant
	c.ask(func() error {
		tenants = slices.Clone(s.metadata.tenants)
		for i := range tenants {
			tenants[i].AsOf = s.metadata.topology.Epoch
		}
		l.factors = s.factors()
		l.MigrationProgress = s.metadata.checkpoints[rebalance.CheckpointName(m)]
		return nil
	}, func(err error) {
		if err != nil {
			l.rest(err)
			return
		}
		c.tenants = tenants
		if m.Kind == coord.MigrationResize {
			l.factors = []int{m.From}
		}
		l.shifts = rebalance.RangeMoves(v, l.factors)
		l.moveFloors()
	})
}

// moveFloors does what copying.moveFloors does.
func (l *simLeader) moveFloors() {
	if l.MarksMoved {
		l.page()
		return
	}
	c, m := l.c, l.v.Migration
	var ask []rebalance.MarkRaise
	for _, p := range rebalance.Everyone(l.shifts, m) {
		ask = append(ask, rebalance.MarkRaise{Peer: p})
	}
	c.raiseFloors(l.v.Topology.Epoch, ask, func(answers []rebalance.MarkResponse) {
		for i := range l.shifts {
			if err := l.shifts[i].Fenced(m, l.factors, rebalance.RespondedBy(answers)); err != nil {
				l.rest(err)
				return
			}
		}
		raises := rebalance.MovedMarks(l.shifts, m, answers)
		c.raiseFloors(l.v.Topology.Epoch, raises, func(answers []rebalance.MarkResponse) {
			for i := range l.shifts {
				if err := l.shifts[i].MarksRaised(m, l.factors, rebalance.RaisedBy(raises, answers)); err != nil {
					l.rest(err)
					return
				}
			}
			l.MarksMoved = true
			l.checkpoint()
		})
	})
}

// page copies the next keys.
func (l *simLeader) page() {
	c, s, v := l.c, l.c.s, l.v
	for l.at < len(l.shifts) && l.After != nil && l.After.Token > l.shifts[l.at].Last {
		l.at++
	}
	if l.at == len(l.shifts) {
		l.finish()
		return
	}
	shift := &l.shifts[l.at]
	after := l.After
	if after != nil && after.Token < shift.First {
		after = nil
	}
	req := coord.ScanRequest{Epoch: v.Topology.Epoch, Span: shift.Span, After: after, Limit: 1 + s.IntN(3)}
	if v.Migration.Kind == coord.MigrationResize {
		req.Keyspace = v.Migration.Tenant
	}
	c.scanAll(shift.Asked(v.Migration), req, func(answers []cluster.ScanResponse) {
		if err := shift.Fenced(v.Migration, l.factors, func(p *cluster.Peer) bool {
			return slices.ContainsFunc(answers, func(a cluster.ScanResponse) bool { return a.Peer == p })
		}); err != nil {
			l.rest(err)
			return
		}
		found, next := cluster.MergeScans(answers)
		var keys []*simEntry
		for i := range found {
			f := &found[i]
			k := s.entries[f.Position]
			t := &c.tenants[k.tenantIndex]
			if !v.Serves(t) {
				l.rest(coord.ErrMigrationConflict)
				return
			}
			var where cluster.Placement
			v.Place(&where, t.Keyspace, k.token, t.ReplicationFactor)
			if where.PendingCount > 0 && f.Lacking(where.Pending[:where.PendingCount]) {
				keys = append(keys, k)
			}
		}
		c.runErrands(protocol.ModeCopy, v, keys, func(err error) {
			if err != nil {
				l.rest(err)
				return
			}
			l.Keys += int64(len(found))
			l.After = next
			if next == nil {
				l.After = &coord.Position{Token: shift.Last, Keyspace: rebalance.LastKeyspace}
				l.at++
			}
			l.checkpoint()
		})
	})
}

func (l *simLeader) checkpoint() {
	c, s := l.c, l.c.s
	goOn := func(err error) {
		switch {
		case err != nil:
			l.rest(err)
		case c.view.Topology.Epoch != l.v.Topology.Epoch:
			l.rest(coord.ErrMigrationConflict)
		default:
			l.page()
		}
	}
	if s.chance(0.5) {
		goOn(nil)
		return
	}
	saved, name := l.MigrationProgress, rebalance.CheckpointName(l.v.Migration)
	c.ask(func() error { s.metadata.checkpoints[name] = saved; return nil }, goOn)
}

func (l *simLeader) finish() {
	c, v := l.c, l.v
	c.change(func(t *coord.Topology) (step coord.TopologyStep, err error) {
		if now := t.Current(); now == nil || now.ID != v.Migration.ID || now.Joint != v.Migration.Joint {
			return step, cluster.ErrUnchanged
		}
		step.Next, step.Resize, err = topology.Finish(t, c.s.wallTime())
		return step, err
	}, func(err error) {
		if err == nil {
			c.announce(c.view)
		}
		l.rest(err)
	})
}

// runErrands runs one background read for each key at the same time.
func (c *simCoordinator) runErrands(kind protocol.ReadMode, v *cluster.View, keys []*simEntry, then func(error)) {
	var failure error
	left := len(keys) + 1
	done := func(err error) {
		if err != nil && !errors.Is(err, coord.ErrKeyNotFound) {
			failure = err
		}
		if left--; left == 0 {
			then(failure)
		}
	}
	for _, k := range keys {
		r := &simRequest{s: c.s, key: k, kind: requestGet, level: coord.Quorum, errand: kind, done: done, view: v, tenant: c.tenants[k.tenantIndex]}
		r.running = 1
		c.s.begin(c, r, coord.Quorum)
	}
	done(nil)
}

// sweep removes the keys from a node that it does not own.
func (l *simLeader) sweep(v *cluster.View, id string) {
	c, s := l.c, l.c.s
	p := v.Peers[id]
	var page func(after *coord.Position)
	page = func(after *coord.Position) {
		c.scanAll([]*cluster.Peer{p}, coord.ScanRequest{Epoch: v.Topology.Epoch, Span: everything, After: after, Limit: 1 + s.IntN(4)}, func(answers []cluster.ScanResponse) {
			if len(answers) == 0 {
				l.rest(errSimFence)
				return
			}
			var drops []coord.ScanItem
			for _, item := range answers[0].Page.Items {
				k := s.entries[item.Position]
				t := &c.tenants[k.tenantIndex]
				if !v.Serves(t) {
					c.load(k.tenantIndex, func(err error) { l.rest(err) })
					return
				}
				var where cluster.Placement
				v.Place(&where, t.Keyspace, k.token, t.ReplicationFactor)
				if !cluster.Contains(where.Peers(), p) {
					drops = append(drops, item)
				}
			}
			c.dropAll(v, p, drops, func(err error) {
				switch next := answers[0].Page.Next; {
				case err != nil:
					l.rest(err)
				case next != nil:
					page(next)
				default:
					c.change(func(t *coord.Topology) (step coord.TopologyStep, err error) {
						step.Next, err = topology.WithCleaned(t, id, v.Topology.Epoch)
						return step, err
					}, l.rest)
				}
			})
		})
	}
	page(nil)
}

package sim

import (
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// notifyOfTopology simulates metadata's notification of a new topology. It may
// come late or never. Then replicas report the newer ring.
func (c *simCoordinator) notifyOfTopology() {
	s := c.s
	process := c.process
	if (c.deaf && !s.healed) || s.chance(0.1) {
		return
	}
	s.after(s.spread(time.Millisecond, s.swarm.gossip), func() {
		if c.process == process && c.up {
			c.refresh(nil)
		}
	})
}

// refresh reads the topology from metadata.
func (c *simCoordinator) refresh(then func(error)) {
	var t coord.Topology
	c.ask(func() error { t = c.s.metadata.topology; return nil }, func(err error) {
		if err == nil {
			c.applyTopology(t)
		}
		if then != nil {
			then(err)
		}
	})
}

// applyTopology replaces the view, as package cluster does.
func (c *simCoordinator) applyTopology(t coord.Topology) {
	if c.view != nil && t.Version <= c.view.Topology.Version {
		return
	}
	s := c.s
	e := s.epochAt(t.Epoch)
	v := &cluster.View{
		Topology:  t,
		Migration: t.Current(),
		Ring:      e.ring,
		Next:      e.next,
		Peers:     make(map[string]*cluster.Peer, len(t.Nodes)),
	}
	for i := range t.Nodes {
		n := &t.Nodes[i]
		v.Peers[n.ID] = c.peers[s.nodeOf(n).index]
	}
	v.Members = v.PeersOf(v.Ring)
	if v.Next != nil {
		v.NextMembers = v.PeersOf(v.Next)
	}
	c.view = v
	c.resumeWaiting()
}

// connect adds links to new nodes.
func (c *simCoordinator) connect() {
	for _, n := range c.s.nodes[len(c.peers):] {
		l := &simLink{s: c.s, n: n}
		c.links = append(c.links, l)
		c.peers = append(c.peers, &cluster.Peer{Node: coord.StorageNode{ID: n.id, UUID: n.uuid}, Replica: l})
	}
}

// ready reports whether a tenant may be used in the current view.
func (c *simCoordinator) ready(k *simKey) bool {
	return c.view.Serves(&c.tenants[k.tenantIndex])
}

// load loads the tenant or a newer view, as awaitTenant does.
func (c *simCoordinator) load(tenant int, then func(error)) {
	if t := &c.tenants[tenant]; t.AsOf >= c.view.Topology.TenantsEpoch && t.Since > c.view.Topology.Epoch {
		c.refresh(then)
		return
	}
	var t coord.Tenant
	c.ask(func() error {
		t = c.s.metadata.tenants[tenant]
		t.AsOf = c.s.metadata.topology.Epoch
		return nil
	}, func(err error) {
		if err == nil && t.AsOf >= c.tenants[tenant].AsOf {
			c.tenants[tenant] = t
		}
		then(err)
	})
}

// simWait is an attempt that waits for a newer ring.
type simWait struct {
	a     *simAttempt
	gen   uint32
	epoch uint64
}

// outdate stops an attempt until the coordinator knows the ring of an epoch.
func (a *simAttempt) outdate(epoch uint64) {
	c := a.c
	a.replicaPlan().Outdate()
	c.waiting = append(c.waiting, simWait{a, a.gen, epoch})
	if a.s.traced(a.key) {
		a.s.note(a.key, "attempt %d waits for the ring of epoch %d", a.serial, epoch)
	}
	c.follow()
}

// follow loads newer rings while attempts wait for one.
func (c *simCoordinator) follow() {
	s := c.s
	c.waiting = slices.DeleteFunc(c.waiting, func(w simWait) bool { return w.a.gen != w.gen || w.a.responded })
	if c.following || len(c.waiting) == 0 {
		return
	}
	c.following = true
	c.refresh(func(error) {
		c.following = false
		c.resumeWaiting()
		if len(c.waiting) > 0 {
			process := c.process
			s.after(s.spread(5*time.Millisecond, 100*time.Millisecond), func() {
				if c.process == process && c.up {
					c.follow()
				}
			})
		}
	})
}

func (c *simCoordinator) resumeWaiting() {
	for again := true; again; {
		again = false
		for i, w := range c.waiting {
			if w.a.gen == w.gen && w.epoch > c.view.Topology.Epoch {
				continue
			}
			c.waiting = slices.Delete(c.waiting, i, i+1)
			if w.a.gen == w.gen {
				w.a.resume()
			}
			again = true
			break
		}
	}
}

// resume continues with a newer ring, as operation.resume does.
func (a *simAttempt) resume() {
	s := a.s
	c := a.c
	if a.hasResponded() {
		return
	}
	if s.now >= a.deadline {
		a.machine.Wake(s.now, &a.fx)
		a.dispatch()
		return
	}
	if !c.ready(a.key) {
		gen := a.gen
		c.load(a.key.tenantIndex, func(err error) {
			switch {
			case a.gen != gen || a.hasResponded():
			case err != nil:
				a.abort(err)
			default:
				a.resume()
			}
		})
		return
	}
	a.round++
	a.place(c.view, &c.tenants[a.key.tenantIndex])
	if s.traced(a.key) {
		s.note(a.key, "attempt %d goes on at epoch %d", a.serial, a.replicaPlan().Epoch)
	}
	a.machine.Restart(s.now, &a.fx)
	a.dispatch()
}

// abort does what operation.abort does.
func (a *simAttempt) abort(err error) {
	a.machine.Cancel(err, &a.fx)
	a.dispatch()
}

func (a *simAttempt) replicaPlan() *protocol.ReplicaPlan { return a.machine.Plan() }

func (a *simAttempt) hasResponded() bool { return a.machine.Responded() }

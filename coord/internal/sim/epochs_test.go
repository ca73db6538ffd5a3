package sim

import (
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// A topology change takes two epochs. In the first, the joint epoch, operations
// need a quorum of both the current and the pending replicas. The second may
// begin once every key that moves has been handed over:
//
//  1. Enough current replicas to intersect every quorum reject older epochs.
//  2. A quorum of the pending replicas has adopted their low-water marks.
//  3. A read in ModeCopy has succeeded.
//
// The simulator takes the first two steps atomically, because the protocol only
// assumes them. Package rebalance implements them, and ops/test/cluster tests it.
//
// Where transactions commit in multi-key rounds, a draining epoch comes first. It
// ends once as few replicas as possible have reported that they have no promise.

// changeKind is a kind of topology change.
type changeKind int

const (
	changeAdd changeKind = iota
	changeRemove
	changeLose // a node dies for good, or comes back with an empty disk
	changeResize
	changeCancel
	changeKinds
)

// changeTopology begins or cancels a topology change.
func (s *sim) changeTopology() {
	t := &s.metadata.topology
	kind := changeKind(s.weighted(s.swarm.changes[:]))
	if m := s.awaitsDrain; m != nil {
		if kind == changeCancel && mayCancel(m) {
			s.awaitsDrain = nil
			s.setTopology(topology.EndDrain(t), nil)
		}
		return
	}
	if m := t.Current(); m != nil {
		if kind == changeCancel && mayCancel(m) {
			s.setTopology(s.must(topology.Cancel(t, m.ID, worldEpoch)), nil)
		}
		return
	}
	least, most := s.factorRange()
	member := t.Nodes[s.IntN(len(t.Nodes))]
	switch {
	case s.swarm.zones > 0 && s.chance(0.2):
		s.moveZones()
	case s.swarm.groups && topology.RegroupingHelps(t) && s.chance(0.3):
		s.beginChange(coord.Migration{Kind: coord.MigrationZones})
	case kind == changeAdd && len(t.Nodes) < maxSimMembers:
		s.addMember(least)
	case kind == changeRemove && len(t.Nodes) > max(most, 2):
		s.beginChange(coord.Migration{Kind: coord.MigrationRemove, Node: member.ID})
	case kind == changeLose && least >= 2 && len(s.nodes) < maxSimNodes:
		s.loseMember(s.nodeOf(&member), len(t.Nodes) > most && s.chance(0.5))
	case kind == changeResize:
		tenant := &s.metadata.tenants[s.IntN(len(s.metadata.tenants))]
		if to := 1 + s.IntN(min(5, len(t.Nodes))); to != tenant.ReplicationFactor {
			s.beginChange(coord.Migration{
				Kind:     coord.MigrationResize,
				Tenant:   tenant.ID,
				Keyspace: tenant.Keyspace,
				From:     tenant.ReplicationFactor,
				To:       to,
			})
		}
	}
}

func mayCancel(m *coord.Migration) bool { return m.Kind != coord.MigrationReplace && !m.Force }

// factorRange returns the lowest and the highest replication factor.
func (s *sim) factorRange() (least, most int) {
	least = coord.MaxReplicationFactor
	for _, t := range s.metadata.tenants {
		least = min(least, t.ReplicationFactor)
		most = max(most, t.ReplicationFactor)
	}
	return least, most
}

func (r *simReplica) registration() coord.StorageNode {
	return coord.StorageNode{ID: r.id, UUID: r.uuid, Host: r.uuid, VirtualNodes: simVirtualNodes}
}

// addMember adds a new node, or a former member with its data.
func (s *sim) addMember(leastFactor int) {
	t := &s.metadata.topology
	r := s.nodes[s.IntN(len(s.nodes))]
	if r.dead || t.Node(r.id) != nil {
		if len(s.nodes) == maxSimNodes {
			return
		}
		id := "n" + strconv.Itoa(len(s.nodes)+1)
		r = s.addNode(id, id)
		if leastFactor > len(t.Nodes) {
			s.setTopology(topology.WithMember(t, r.registration()), nil)
			return
		}
	}
	s.beginChange(coord.Migration{Kind: coord.MigrationAdd, Node: r.id, Joining: new(r.registration())})
}

// loseMember removes a member by force, or replaces its disk.
func (s *sim) loseMember(r *simReplica, force bool) {
	if !force || s.chance(0.7) { // otherwise it still runs, although its operator has given it up
		if r.up {
			r.crash()
		}
		r.dead = true
		s.noteNode(r, "%s is lost", r.uuid)
	}
	if force {
		s.beginChange(coord.Migration{Kind: coord.MigrationRemove, Node: r.id, Force: true})
		return
	}
	empty := s.addNode(r.id, r.id+"'"+strconv.Itoa(len(s.nodes)))
	s.beginChange(coord.Migration{Kind: coord.MigrationReplace, Node: r.id, Joining: new(empty.registration())})
}

// moveZones records another zone for some nodes, and applies all zones.
func (s *sim) moveZones() {
	next := topology.NextVersion(&s.metadata.topology)
	for i := range next.Nodes {
		if next.Nodes[i].Zone == "" || s.chance(0.3) {
			next.Nodes[i].Zone = strconv.Itoa(s.IntN(s.swarm.zones))
		}
	}
	s.setTopology(next, nil)
	s.beginChange(coord.Migration{Kind: coord.MigrationZones})
}

// beginChange begins the first epoch of a change. A run without transactions has no promises to drain.
func (s *sim) beginChange(m coord.Migration) {
	if t := &s.metadata.topology; s.swarm.transactions > 0 && topology.NeedsDrain(t) {
		s.awaitsDrain = &m
		s.setTopology(topology.Drain(t), nil)
		return
	}
	s.beginJointEpoch(m)
}

// advanceDrain asks some nodes for their promises, and begins the joint epoch once every quorum has a node without any.
func (s *sim) advanceDrain() {
	t := &s.metadata.topology
	for _, n := range s.nodes {
		if n.failing() || n.drained == t.Epoch || (!s.healed && s.chance(0.3)) {
			continue
		}
		n.adoptEpoch(t.Epoch)
		if n.multiKey.Len() == 0 {
			n.drained = t.Epoch
		}
		s.sweep(n)
	}

	for _, k := range s.keys {
		p := s.natural(k)
		unknown := 0
		for _, n := range p.current {
			if n.drained != t.Epoch {
				unknown++
			}
		}
		if topology.FactorNeedsDrain(t, p.rf[0]) && unknown >= simNeed(coord.Quorum, p.rf[0]) {
			return
		}
	}
	m := *s.awaitsDrain
	s.awaitsDrain = nil
	s.figures.rounds[roundDrained]++
	s.beginJointEpoch(m)
}

// beginJointEpoch begins a joint epoch. A replica that gains a key starts without
// it, because the tombstone of an old copy may have been collected.
func (s *sim) beginJointEpoch(m coord.Migration) {
	s.checkDrained()
	before := s.metadata.topology.Epoch
	m.ID = "m" + strconv.FormatUint(before, 10)
	m.CreatedAt = worldEpoch
	t := s.metadata.topology
	t.Migrations = nil // all have ended
	queued := s.must(topology.Queue(&t, m))
	s.setTopology(s.must(topology.Begin(&queued, m.ID, worldEpoch)), nil)
	for _, k := range s.keys {
		p := s.natural(k)
		for _, n := range p.pending {
			if !slices.Contains(p.current, n) {
				n.adoptEpoch(before)
				n.drop(k)
			}
		}
	}
	if s.swarm.transactions > 0 {
		for _, n := range s.nodes {
			n.learnOfMigration(s.metadata.topology.PromisesFrom)
		}
	}
}

// must returns the result of a transition that the simulator knows to be valid.
func (s *sim) must(t coord.Topology, err error) coord.Topology {
	if err != nil {
		panic(err)
	}
	return t
}

// advanceChange hands over some keys, or ends the joint epoch if none is left.
func (s *sim) advanceChange() {
	t := &s.metadata.topology
	if s.awaitsDrain != nil {
		s.advanceDrain()
		return
	}
	if t.Current() == nil {
		return
	}
	done := true
	for _, k := range s.keys {
		if s.natural(k).pending != nil && k.handedOver != t.Epoch {
			done = false
			if k.copyingUntil <= s.now && (s.healed || s.chance(0.7)) {
				s.handOver(k, s.coordinators[s.IntN(len(s.coordinators))])
			}
		}
	}
	if done {
		if t.Current().Kind == coord.MigrationZones && topology.RegroupingHelps(t) {
			s.figures.regroupings++
		}
		next, resize, err := topology.Finish(t, worldEpoch)
		s.setTopology(s.must(next, err), resize)
	}
}

// handOver tries to take the three steps for a key.
func (s *sim) handOver(k *simKey, c *simCoordinator) {
	epoch := s.metadata.topology.Epoch
	switch {
	case !c.up || c.pausedUntil > s.now:
	case c.view.Topology.Epoch != epoch:
		c.refresh(nil)
	case !c.ready(k):
		c.load(k.tenantIndex, func(error) {})
	case k.fenced == epoch || s.fence(k, epoch):
		k.fenced = epoch
		k.copyingUntil = s.now.Add(s.swarm.timeout)
		c.backgroundRead(k, protocol.ModeCopy, func(err error) {
			k.copyingUntil = 0
			if err == nil || errors.Is(err, coord.ErrKeyNotFound) {
				k.handedOver = max(k.handedOver, epoch)
			}
		})
	}
}

// fence takes the first two steps on as few replicas as possible. It returns
// false if too few are available.
func (s *sim) fence(k *simKey, epoch uint64) bool {
	p := s.natural(k)
	fence := s.someOf(p.current, p.of-p.rf[0]/2)
	quorum := s.someOf(p.pending, simNeed(coord.Quorum, p.rf[1]))
	if fence == nil || quorum == nil {
		return false
	}
	for _, n := range fence {
		n.adoptEpoch(epoch)
	}
	lowWater := int64(0)
	for _, n := range p.current {
		lowWater = max(lowWater, n.lowWaterMark(k), n.promised, n.promisedFar[coord.RangeOf(k.token)])
	}
	for _, n := range quorum {
		n.adoptEpoch(epoch)
		n.raise(k, lowWater)
	}
	return true
}

// someOf chooses count nodes that are not failing. It returns nil if there are fewer.
func (s *sim) someOf(nodes []*simReplica, count int) []*simReplica {
	nodes = slices.DeleteFunc(slices.Clone(nodes), (*simReplica).failing)
	if len(nodes) < count {
		return nil
	}
	s.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return nodes[:count]
}

// finishChange ends the joint epoch after the faults have ended, and tells all coordinators.
func (s *sim) finishChange() {
	for round := 0; s.violation == nil && (s.awaitsDrain != nil || s.metadata.topology.Current() != nil); round++ {
		if round == 100 {
			s.violate(nil, "liveness", "the change does not end: %s", describeTopology(&s.metadata.topology))
			return
		}
		s.advanceChange()
		s.after(100*time.Millisecond, func() {}) // Promises become overdue even if nothing happens.
		s.settleAll()
	}
	for _, c := range s.coordinators {
		c.refresh(func(error) {
			for i := range c.tenants {
				c.load(i, func(error) {})
			}
		})
	}
	s.settleAll()
}

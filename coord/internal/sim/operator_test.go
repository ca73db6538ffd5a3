package sim

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/ring"
)

var everything = ring.Everything()

// operate changes the topology again and again. Nodes join, leave, die for
// good or lose their disks, tenants get other replication factors, and changes
// are cancelled.
func (s *sim) operate() {
	if s.swarm.churn == 0 {
		return
	}
	s.after(s.upTo(2*s.swarm.churn), func() {
		if s.healed {
			return
		}
		if s.metadata.downUntil <= s.now {
			s.changeTopology()
		}
		s.operate()
	})
}

func (s *sim) changeTopology() {
	t := &s.metadata.topology
	total := 0.0
	for _, weight := range s.swarm.changes {
		total += weight
	}
	at := s.Float64() * total
	kind := operatorAction(0)
	for k, weight := range s.swarm.changes {
		if at -= weight; at < 0 {
			kind = operatorAction(k)
			break
		}
	}
	unfinished := 0
	for i := range t.Migrations {
		if t.Migrations[i].EndedAt.IsZero() {
			unfinished++
		}
	}
	if unfinished >= s.swarm.queue && kind != actCancel {
		return
	}
	if s.swarm.zones > 0 && s.chance(0.2) {
		s.operatorMovesZones(t)
		return
	}
	switch kind {
	case actAdd:
		s.operatorAdds(t)
	case actRemove:
		s.operatorRemoves(t)
	case actLose:
		s.operatorLoses(t, unfinished)
	case actResize:
		tenant := &s.metadata.tenants[s.IntN(len(s.metadata.tenants))]
		to := 1 + s.IntN(min(5, t.Members()))
		if to != tenant.ReplicationFactor && !(to < 2 && s.lossPending()) {
			s.queue(coord.Migration{Kind: coord.MigrationResize, Tenant: tenant.ID, From: tenant.ReplicationFactor, To: to})
		}
	case actCancel:
		for i := range t.Migrations {
			if m := &t.Migrations[i]; m.EndedAt.IsZero() && topology.LostNode(m) == "" && !(m.Kind == coord.MigrationRemove && m.Force) && m.Kind != coord.MigrationReplace {
				if next, err := topology.Cancel(t, m.ID, s.wallTime()); err == nil {
					s.take(coord.TopologyStep{Next: next})
				}
				return
			}
		}
	}
}

type operatorAction int

const (
	actAdd operatorAction = iota
	actRemove
	actLose // a node dies for good, or comes back with an empty disk
	actResize
	actCancel
	operatorActions
)

// take takes an operator's step.
func (s *sim) take(step coord.TopologyStep) {
	if err := s.setTopology(step); err == nil {
		s.figures.steps++
	}
}

func (s *sim) queue(m coord.Migration) {
	s.migrations++
	m.ID, m.CreatedAt = fmt.Sprintf("m%d", s.migrations), s.wallTime()
	if next, err := topology.Queue(&s.metadata.topology, m); err == nil {
		s.take(coord.TopologyStep{Next: next})
	}
}

func (s *sim) operatorAdds(t *coord.Topology) {
	if t.Members() >= 7 {
		return
	}
	var n coord.StorageNode
	var back []*simReplica // removed nodes, with their data
	for _, r := range s.nodes {
		if t.Node(r.id) == nil && !r.dead && t.Known(r.id) {
			back = append(back, r)
		}
	}
	if len(back) > 0 && (s.chance(0.7) || s.full()) {
		r := back[s.IntN(len(back))]
		n = coord.StorageNode{ID: r.id, UUID: r.uuid, CleanupEpoch: max(t.Epoch, 1)}
	} else if !s.full() {
		id := "n" + strconv.Itoa(len(s.nodes)+1)
		s.addNode(id, id)
		n = coord.StorageNode{ID: id, UUID: id}
	} else {
		return
	}
	n.Host, n.VirtualNodes = n.UUID, simVirtualNodes
	if least, members := s.factors()[0], t.Members(); least > members && n.CleanupEpoch == 0 && topology.Unfinished(t, func(*coord.Migration) bool { return true }) == nil {
		s.take(coord.TopologyStep{Next: topology.WithMember(t, n), LeastReplicas: members + 1})
		return
	}
	s.queue(coord.Migration{Kind: coord.MigrationAdd, Node: n.ID, Joining: &n})
}

// operatorMovesZones records another zone for some nodes, and applies all.
func (s *sim) operatorMovesZones(t *coord.Topology) {
	next := topology.NextVersion(t)
	for i := range next.Nodes {
		if next.Nodes[i].Zone == "" || s.chance(0.3) {
			next.Nodes[i].Zone = strconv.Itoa(s.IntN(s.swarm.zones))
		}
	}
	s.take(coord.TopologyStep{Next: next})
	s.queue(coord.Migration{Kind: coord.MigrationZones})
}

func (s *sim) operatorRemoves(t *coord.Topology) {
	var members []string
	for i := range t.Nodes {
		if n := &t.Nodes[i]; n.Status == coord.NodeActive && !s.nodeOf(n).dead {
			members = append(members, n.ID)
		}
	}
	if len(members) <= max(slices.Max(s.factors()), 2) {
		return
	}
	s.queue(coord.Migration{Kind: coord.MigrationRemove, Node: members[s.IntN(len(members))]})
}

// lossPending reports whether a member was lost and its data is not rebuilt
// yet.
func (s *sim) lossPending() bool {
	t := &s.metadata.topology
	return topology.Unfinished(t, func(m *coord.Migration) bool { return topology.LostNode(m) != "" }) != nil
}

// operatorLoses makes a node die for good, which requires a forced removal, or
// come back with an empty disk. Only one node at a time is lost, because a
// majority of each key's replicas must survive.
func (s *sim) operatorLoses(t *coord.Topology, unfinished int) {
	if !s.mayLose(t, unfinished) {
		return
	}
	var members []*coord.StorageNode
	for i := range t.Nodes {
		if n := &t.Nodes[i]; n.Status == coord.NodeActive && topology.Unfinished(t, func(m *coord.Migration) bool { return m.Node == n.ID }) == nil {
			members = append(members, n)
		}
	}
	if len(members) == 0 || s.full() {
		return
	}
	n := members[s.IntN(len(members))]
	r := s.nodeOf(n)
	force := s.chance(0.5) && t.Members() > slices.Max(s.factors())
	if !force || s.chance(0.7) { // otherwise it still runs, although its operator has given it up
		if r.up {
			r.crash()
		}
		r.dead = true
		s.noteNode(r, "%s is lost", r.uuid)
	}
	if force {
		s.queue(coord.Migration{Kind: coord.MigrationRemove, Node: n.ID, Force: true})
		return
	}
	s.replacements++
	uuid := n.ID + "'" + strconv.Itoa(s.replacements)
	s.addNode(n.ID, uuid)
	s.queue(coord.Migration{Kind: coord.MigrationReplace, Node: n.ID, Joining: &coord.StorageNode{ID: n.ID, UUID: uuid, Host: uuid, VirtualNodes: simVirtualNodes}})
}

// mayLose reports whether the others can rebuild a node that is lost now.
func (s *sim) mayLose(t *coord.Topology, unfinished int) bool {
	least := s.factors()[0]
	for i := range t.Migrations {
		if m := &t.Migrations[i]; m.EndedAt.IsZero() && m.Kind == coord.MigrationResize {
			least = min(least, m.To)
		}
	}
	return !s.lossPending() && least >= 2 && (unfinished == 0 || least >= 3) && !s.nobodyToLose()
}

// nobodyToLose reports whether another node is already failing. If one node is
// down and another is lost, a key may have no copy left.
func (s *sim) nobodyToLose() bool {
	for _, n := range s.nodes {
		if n.failing() && s.isMember(n) {
			return true
		}
	}
	return s.swarm.brutal && s.chance(0.5)
}

// finishMigrations lets the leaders finish all migrations and cleans up after the
// faults have ended.
func (s *sim) finishMigrations() {
	for round := 0; s.violation == nil; round++ {
		t := &s.metadata.topology
		if topology.Unfinished(t, func(*coord.Migration) bool { return true }) == nil && !topology.NeedsCleanup(t) {
			break
		}
		if round == 400 {
			s.violate(nil, "liveness", "changes of topology do not end: %s", describeTopology(t))
			return
		}
		c := s.coordinators[round%len(s.coordinators)]
		if m := t.Current(); m != nil && topology.LostNode(m) == "" && round%100 == 99 && s.lossPending() {
			// The change may need a node that was lost and is rebuilt only after
			// it. An operator has to cancel it.
			if next, err := topology.Cancel(t, m.ID, s.wallTime()); err == nil {
				s.take(coord.TopologyStep{Next: next})
			}
		}
		c.lead()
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

// churnEvery returns how often the topology changes.
func churnEvery(d dice) time.Duration { return d.spread(50*time.Millisecond, 400*time.Millisecond) }

// full reports whether no other data directory can be created.
func (s *sim) full() bool { return len(s.nodes) >= maxSimNodes }

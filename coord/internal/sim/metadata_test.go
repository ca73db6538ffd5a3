package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// simMetadata is the metadata store.
type simMetadata struct {
	topology  coord.Topology
	tenants   []coord.Tenant // by simKey.tenant
	downUntil protocol.Instant
}

// simEpoch is the simulator's own knowledge of an epoch, computed without the
// engine.
type simEpoch struct {
	ring, next  *ring.Ring
	change      *coord.Migration
	factors     []int         // of tenants, before the change in progress
	members     []*simReplica // by the ring's index
	nextMembers []*simReplica
}

// simPlaces contains a key's replicas at an epoch: those before the change in
// progress, except a lost one, and those after it if the change moves the key.
type simPlaces struct {
	current, pending []*simReplica
	rf               [2]int
	of               int // number of replicas before the change, including a lost one
	lost             bool
}

// setTopology stores a topology, together with a new replication factor unless resize is nil.
func (s *sim) setTopology(next coord.Topology, resize *coord.Resize) {
	m := &s.metadata
	m.topology = next
	if resize != nil {
		t := &m.tenants[s.tenantIndex(resize.Tenant)]
		t.ReplicationFactor = resize.ReplicationFactor
		t.Since = next.Epoch
	}
	if int(m.topology.Epoch-s.firstEpoch) == len(s.epochs) {
		s.newEpoch()
	}
	if s.trace != nil {
		s.noteFault("topology %s", describeTopology(&m.topology))
	}
	for _, c := range s.coordinators {
		c.notifyOfTopology()
	}
}

func (s *sim) epochAt(epoch uint64) *simEpoch { return s.epochs[epoch-s.firstEpoch] }

func (s *sim) newEpoch() {
	t := &s.metadata.topology
	r, err := t.Ring()
	if err != nil {
		panic(err) // a bug of the simulator
	}
	next, err := t.NextRing()
	if err != nil {
		panic(err)
	}
	e := &simEpoch{ring: r, next: next}
	if change := t.Current(); change != nil {
		m := *change
		e.change = &m
	}
	for i := range s.metadata.tenants {
		e.factors = append(e.factors, s.metadata.tenants[i].ReplicationFactor)
	}
	members := func(r *ring.Ring) (members []*simReplica) {
		for _, n := range r.Nodes() {
			members = append(members, s.nodeOf(t.Node(n.ID)))
		}
		return members
	}
	e.members = members(r)
	if next == nil {
		next = r
	}
	e.nextMembers = members(next)
	s.epochs = append(s.epochs, e)
}

// nodeOf returns the replica with the node's data directory.
func (s *sim) nodeOf(n *coord.StorageNode) *simReplica {
	for _, r := range s.nodes {
		if r.id == n.ID && r.uuid == n.UUID {
			return r
		}
	}
	panic("no replica " + n.ID + " with " + n.UUID)
}

func (s *sim) tenantIndex(id string) int {
	return slices.IndexFunc(s.metadata.tenants, func(t coord.Tenant) bool { return t.ID == id })
}

// replicasAt returns a key's replicas at an epoch.
func (s *sim) replicasAt(k *simKey, epoch uint64) *simPlaces {
	for len(k.places) < len(s.epochs) {
		k.places = append(k.places, nil)
	}
	if p := k.places[epoch-s.firstEpoch]; p != nil {
		return p
	}
	e := s.epochAt(epoch)
	p := &simPlaces{}
	k.places[epoch-s.firstEpoch] = p
	rf := e.factors[k.tenantIndex]
	p.rf = [2]int{rf, rf}
	for _, n := range e.ring.Replicas(nil, k.token, rf) {
		p.current = append(p.current, e.members[n])
	}
	p.of = len(p.current)
	if m := e.change; m != nil && (m.Kind != coord.MigrationResize || m.Tenant == k.tenant) {
		if m.Kind == coord.MigrationResize {
			p.rf[1] = m.To
		}
		next := e.next
		if next == nil {
			next = e.ring
		}
		for _, n := range next.Replicas(nil, k.token, p.rf[1]) {
			p.pending = append(p.pending, e.nextMembers[n])
		}
		lost := ""
		if m.Kind == coord.MigrationReplace || (m.Kind == coord.MigrationRemove && m.Force) {
			lost = m.Node
		}
		p.current = slices.DeleteFunc(p.current, func(n *simReplica) bool {
			p.lost = p.lost || n.id == lost
			return n.id == lost
		})
		if !p.lost && p.rf[0] == p.rf[1] && sameReplicas(p.current, p.pending) {
			p.pending = nil
		}
	}
	for _, n := range slices.Concat(p.current, p.pending) {
		k.owned[n.index] = true
	}
	return p
}

func sameReplicas(x, y []*simReplica) bool {
	for _, n := range x {
		if !slices.Contains(y, n) {
			return false
		}
	}
	return len(x) == len(y)
}

// has reports whether n is one of the replicas.
func (p *simPlaces) has(n *simReplica) bool {
	return slices.Contains(p.current, n) || slices.Contains(p.pending, n)
}

// needs returns how many old and how many new replicas a level needs.
func (p *simPlaces) needs(level coord.Level) (old, new int) {
	old = simNeed(level, p.rf[0])
	new = simNeed(level, p.rf[1])
	if p.lost {
		// One of these holds everything that a majority of all replicas held.
		old = p.of - p.rf[0]/2
		switch {
		case level == coord.One:
			old = 1
		case level == coord.All:
			old = len(p.current)
		}
	}
	if p.pending == nil || level == coord.One {
		new = 0
	}
	return old, new
}

// natural returns a key's replicas in the current topology.
func (s *sim) natural(k *simKey) *simPlaces { return s.replicasAt(k, s.metadata.topology.Epoch) }

func describeTopology(t *coord.Topology) string {
	text := fmt.Sprintf("version %d epoch %d:", t.Version, t.Epoch)
	if t.DrainsPromises() {
		text += " draining"
	}
	for _, n := range t.Nodes {
		text += " " + n.UUID
		if n.Status != coord.NodeActive {
			text += "(" + string(n.Status) + ")"
		}
	}
	for i := range t.Migrations {
		if m := &t.Migrations[i]; m.EndedAt.IsZero() {
			text += fmt.Sprintf(", %s %s %s%s %s", m.ID, m.Kind, m.Node, m.Tenant, m.Status)
			if m.Force {
				text += " by force"
			}
			if m.Kind == coord.MigrationResize {
				text += fmt.Sprintf(" %d to %d", m.From, m.To)
			}
		}
	}
	return text
}

var errSimMetadata = fmt.Errorf("%w: it failed", coord.ErrMetadataUnavailable)

// ask makes a coordinator take a step on the metadata store. Do runs there.
// Then receives the result some time later. If the response is lost, the step
// may still have been taken. A process that has ended receives nothing.
func (c *simCoordinator) ask(do func() error, then func(error)) {
	s := c.s
	process := c.process
	var back func(error)
	back = func(err error) {
		switch {
		case c.process != process || !c.up:
		case c.pausedUntil > s.now:
			s.at(c.pausedUntil, func() { back(err) })
		default:
			then(err)
		}
	}
	s.after(s.metadataTransit(), func() {
		if c.cutStore > s.now || s.metadata.downUntil > s.now {
			s.after(s.upTo(50*time.Millisecond), func() { back(errSimMetadata) })
			return
		}
		err := do()
		if s.strikes(faultStoreLoss) {
			err = errSimMetadata
		}
		s.after(s.metadataTransit(), func() { back(err) })
	})
}

func (s *sim) metadataTransit() time.Duration {
	if s.strikes(faultStoreDelay) {
		return s.spread(20*time.Millisecond, time.Second)
	}
	return s.swarm.latency[0] + s.upTo(s.swarm.latency[1])
}

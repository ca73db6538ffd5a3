package cluster

import (
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/ring"
)

// Placement contains a key's current replicas, and the future replicas while a topology change moves the key.
type Placement struct {
	rf           [2]int
	current      [coord.MaxReplicationFactor]*Peer
	Pending      [coord.MaxReplicationFactor]*Peer
	currentCount int
	// PendingCount is the number of future replicas, or 0 if the key does not move.
	PendingCount int
	// survives[i] tells whether current[i] still has its data, if p.lost is set.
	survives [coord.MaxReplicationFactor]bool
	lost     bool // lost is set if a current replica has lost the key's data.
	// acceptLoss is set if an operator lets any one current replica count as a quorum.
	acceptLoss bool
	union      [protocol.MaxTargets]*Peer
	unions     int
	indexes    [coord.MaxReplicationFactor]uint32
}

// Place fills p with the replicas of a token, for a tenant with the given keyspace and replication factor.
func (v *View) Place(p *Placement, keyspace string, token ring.Token, rf int) {
	p.rf = [2]int{rf, rf}
	p.currentCount = 0
	p.PendingCount = 0
	p.lost = false
	p.acceptLoss = false
	for _, n := range v.Ring.Replicas(p.indexes[:0], token, min(rf, coord.MaxReplicationFactor)) {
		p.current[p.currentCount] = v.Members[n]
		p.currentCount++
	}
	m := v.Migration
	if m != nil {
		v.placeNext(p, m, keyspace, token, rf)
	}
	p.unions = 0
	for i, peer := range p.current[:p.currentCount] {
		if !p.lost || p.survives[i] || p.isPending(peer) {
			p.union[p.unions] = peer
			p.unions++
		}
	}
	for _, peer := range p.Pending[:p.PendingCount] {
		if !p.IsCurrent(peer) {
			p.union[p.unions] = peer
			p.unions++
		}
	}
}

// placeNext finds the future replicas of a key, if the migration moves the key.
func (v *View) placeNext(p *Placement, m *coord.Migration, keyspace string, token ring.Token, rf int) {
	next, members := v.future()
	if m.Kind == coord.MigrationResize {
		if m.Keyspace != keyspace {
			return
		}
		p.rf[1] = m.To
		rf = m.To
	}
	for _, n := range next.Replicas(p.indexes[:0], token, min(rf, coord.MaxReplicationFactor)) {
		p.Pending[p.PendingCount] = members[n]
		p.PendingCount++
	}
	for i, peer := range p.current[:p.currentCount] {
		p.survives[i] = !topology.LostAt(m, peer.Node.ID, token)
		p.lost = p.lost || !p.survives[i]
	}
	p.acceptLoss = m.AcceptLoss
	same := p.PendingCount == p.currentCount &&
		Common(p.Pending[:p.PendingCount], p.current[:p.currentCount]) == p.currentCount
	if same && !p.lost && p.rf[0] == p.rf[1] {
		p.PendingCount = 0 // The migration does not change this key's replicas.
	}
}

// Peers returns all replicas to be asked, in the ring's order. The result points into p.
func (p *Placement) Peers() []*Peer { return p.union[:p.unions] }

// IsCurrent reports whether a peer is a replica before the topology change.
func (p *Placement) IsCurrent(peer *Peer) bool {
	return slices.Contains(p.current[:p.currentCount], peer)
}

func (p *Placement) isPending(peer *Peer) bool {
	return slices.Contains(p.Pending[:p.PendingCount], peer)
}

// IsMajority reports whether peers include a majority of the replicas before the topology change.
// Lost replicas do not count.
func (p *Placement) IsMajority(peers []*Peer) bool {
	count := 0
	for i, peer := range p.current[:p.currentCount] {
		if (!p.lost || p.survives[i]) && slices.Contains(peers, peer) {
			count++
		}
	}
	return count >= coord.Majority(p.rf[0])
}

// IsNextMajority reports whether peers include a majority of the future replicas, or the key does not move.
func (p *Placement) IsNextMajority(peers []*Peer) bool {
	return p.PendingCount == 0 || Common(p.Pending[:p.PendingCount], peers) >= coord.Majority(p.rf[1])
}

// Sets returns the indexes of the targets that are current replicas (sets[0]) and future replicas (sets[1]).
func (p *Placement) Sets(targets []*Peer) (sets [2]protocol.ReplicaSet) {
	if p.PendingCount == 0 && !p.lost {
		sets[0] = protocol.NewReplicaSet(protocol.FirstN(len(targets)), p.rf[0])
		return sets
	}
	var old, next protocol.Set
	for i, peer := range targets {
		if at := slices.Index(p.current[:p.currentCount], peer); at >= 0 && (!p.lost || p.survives[at]) {
			old = old.With(i)
		}
		if p.isPending(peer) {
			next = next.With(i)
		}
	}
	sets[0] = protocol.NewReplicaSet(old, p.rf[0])
	sets[1] = protocol.NewReplicaSet(next, p.rf[1])
	if p.lost {
		sets[0] = sets[0].Survivors(p.currentCount, p.rf[0])
		if p.acceptLoss {
			sets[0] = sets[0].AnyMember()
		}
	}
	return sets
}

// Reachable reports whether a quorum of a key's replicas is expected to respond. No node is asked.
func (v *View) Reachable(t *coord.Tenant, key string, now protocol.Instant) bool {
	var where Placement
	v.Place(&where, t.Keyspace, t.Token(key), t.ReplicationFactor)
	return where.IsQuorum(func(p *Peer) bool { return p.Unavailable() == nil && p.frozen(now) == nil })
}

// IsQuorum reports whether the replicas that pass a test are enough for an operation at quorum.
func (p *Placement) IsQuorum(counts func(*Peer) bool) bool {
	var counted protocol.Set
	for i, peer := range p.Peers() {
		if counts(peer) {
			counted = counted.With(i)
		}
	}
	return protocol.Meets(p.Sets(p.Peers()), coord.Quorum, counted)
}

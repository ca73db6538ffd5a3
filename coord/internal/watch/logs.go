package watch

import (
	"maps"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/ring"
)

// logsOf returns what a watch of a prefix must know about the ring, and the nodes whose change logs the watch reads.
// Those are the replicas of the prefix's partition, or else all members, before and after the running migration.
func logsOf(v *cluster.View, t *coord.Tenant, prefix string) (followedRing, map[uint64]*cluster.Peer) {
	span, partitioned := t.Span(prefix)
	holders := func(placement *ring.Ring, members []*cluster.Peer, factor int) []*cluster.Peer {
		if !partitioned {
			return members
		}
		return cluster.Pick(members, slices.Concat(placement.ReplicaSets(span, factor)...))
	}

	r := followedRing{
		epoch: v.Topology.Epoch, disks: map[uint64]diskRole{}, quorum: coord.Majority(t.ReplicationFactor),
		outdated: outdatedEpoch(&v.Topology, t.Keyspace, partitioned),
	}
	before := holders(v.Ring, v.Members, t.ReplicationFactor)
	after := before
	switch m := v.Migration; {
	case v.Next != nil:
		after = holders(v.Next, v.NextMembers, t.ReplicationFactor)
	case m != nil && m.Kind == coord.MigrationResize && m.Keyspace == t.Keyspace:
		after = holders(v.Ring, v.Members, m.To)
		r.quorum = min(r.quorum, coord.Majority(m.To))
	}

	peers := map[uint64]*cluster.Peer{}
	for _, p := range slices.Concat(before, after) {
		id := diskKey(p.Node.UUID)
		peers[id] = p
		switch {
		case topology.Lost(v.Migration, p.Node.ID): // A replaced disk is empty until the rebuild ends.
			r.disks[id] = diskJoins
		case !slices.Contains(before, p):
			r.disks[id] = diskJoins
		case !slices.Contains(after, p):
			r.disks[id] = diskLeaves
		default:
			r.disks[id] = diskStays
		}
	}

	r.hasQuorumsWithout = func(absent []uint64) bool {
		present := maps.Clone(peers)
		maps.DeleteFunc(present, func(id uint64, _ *cluster.Peer) bool { return slices.Contains(absent, id) })
		return v.HasQuorumsIn(t, span, slices.Collect(maps.Values(present)))
	}
	return r, peers
}

// outdatedEpoch returns the epoch at which the second newest migration began, among the ended ones that can
// change which logs a watch reads. The result is 0 if there are fewer. A cancelled migration counts, because a token
// from its time may say that the watch is done with the log of a node which then stayed.
func outdatedEpoch(t *coord.Topology, keyspace string, partitioned bool) uint64 {
	var newest, second uint64
	for i := range t.Migrations {
		m := &t.Migrations[i]
		moves := m.Kind == coord.MigrationAdd || m.Kind == coord.MigrationRemove
		if partitioned && (m.Kind == coord.MigrationZones || m.Keyspace == keyspace) {
			moves = true
		}
		if moves && m.Status != coord.MigrationInProgress {
			second = max(second, min(newest, m.Joint))
			newest = max(newest, m.Joint)
		}
	}
	return second
}

// coveredBy reports whether every committed version is in the change log of at least one of the peers.
func (r *followedRing) coveredBy(peers []*cluster.Peer) bool {
	absent := maps.Clone(r.disks)
	maps.DeleteFunc(absent, func(_ uint64, role diskRole) bool { return role == diskJoins })
	for _, p := range peers {
		delete(absent, diskKey(p.Node.UUID))
	}
	return r.coveredWithout(slices.Collect(maps.Keys(absent)))
}

// coveredByAvailable is coveredBy for those of the peers, by diskKey, that are neither down nor silent.
func (r *followedRing) coveredByAvailable(peers map[uint64]*cluster.Peer) bool {
	var absent []uint64
	for id, p := range peers {
		if p.Unavailable() != nil || !wasHeard(p) {
			absent = append(absent, id)
		}
	}
	return r.coveredWithout(absent)
}

// coveredWithout reports whether every committed version is in a change log other than the absent ones. As many logs
// as a quorum may be absent if their nodes share no keys, such as one node of each group.
func (r *followedRing) coveredWithout(absent []uint64) bool {
	return len(absent) < r.quorum || (r.hasQuorumsWithout != nil && r.hasQuorumsWithout(absent))
}

// bypassesStayers reports whether a version can be committed without any node that stays.
func (r *followedRing) bypassesStayers() bool {
	count := map[diskRole]int{}
	for _, role := range r.disks {
		count[role]++
	}
	return min(count[diskJoins], count[diskLeaves]) >= r.quorum
}

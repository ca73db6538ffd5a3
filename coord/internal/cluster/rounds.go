package cluster

import (
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// ReplicaSet names the nodes that hold a token, as sorted indexes into View.Members. The remaining elements are 0.
// The sets of one View and one replication factor can be compared with ==.
type ReplicaSet [coord.MaxReplicationFactor]uint32

// ReplicaSetOf returns the current replicas of a token.
func (v *View) ReplicaSetOf(token ring.Token, rf int) (set ReplicaSet) {
	slices.Sort(v.Ring.Replicas(set[:0], token, min(rf, len(set))))
	return set
}

// RoundObstacle returns why no transaction of a tenant with a replication factor may begin a multi-key round, or else
// coord.PathOneRound.
func (v *View) RoundObstacle(rf int) coord.CommitPath {
	switch {
	case v.Migration != nil || v.Topology.DrainsPromises():
		return coord.PathMigration
	case rf%2 == 0 || rf > len(v.Members):
		// Half of an even number of replicas suffice for a rebuild or a backup, but could not recover a promise.
		return coord.PathReplication
	}
	return coord.PathOneRound
}

// RoundPlacer is the protocol.Placer of an operation on the replicas of Token.
type RoundPlacer struct {
	View              *View
	Token             ring.Token
	ReplicationFactor int
}

// SharesReplicas implements protocol.Placer.
func (p *RoundPlacer) SharesReplicas(token ring.Token) bool {
	v := p.View
	rf := p.ReplicationFactor

	// With an even factor, any promise is from before a migration, and void. A recovery would make a new one, which
	// nobody could end after the loss of half the replicas. That would keep their rebuild from beginning.
	if v.Migration != nil || rf%2 == 0 {
		return false
	}
	return token == p.Token || v.ReplicaSetOf(token, rf) == v.ReplicaSetOf(p.Token, rf)
}

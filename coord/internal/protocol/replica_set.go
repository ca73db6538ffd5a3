package protocol

import "github.com/pairdb/coordinator/coord"

// Needed returns how many of rf replicas a level requires. The result depends on the replication factor, not on the
// number of existing nodes: with too few nodes a majority cannot be reached, instead of becoming smaller.
func Needed(l coord.Level, rf int) int {
	switch l {
	case coord.One:
		return 1
	case coord.All:
		return rf
	}
	return coord.Majority(rf)
}

// Fence returns the smallest number of a key's replicas that always includes a member of every quorum. members is the
// number of existing replicas, and rf the replication factor. The result is 0 if too few members exist for a quorum.
func Fence(members, rf int) int { return max(members-rf/2, 0) }

// ReplicaSet is either the current or the future replicas of a key, with the sizes of their quorums.
type ReplicaSet struct {
	members Set
	quorum  int  // quorum is how many members a quorum operation needs.
	all     int  // all is how many members an operation at level coord.All needs.
	fence   int  // fence is the smallest number of replicas that always includes a member of every quorum.
	lossy   bool // lossy is set if quorums need not intersect, so any member may hold the only copy of a version.
}

// NewReplicaSet returns the replica set of a key with rf replicas.
func NewReplicaSet(members Set, rf int) ReplicaSet {
	return ReplicaSet{members: members, quorum: coord.Majority(rf), all: rf, fence: Fence(members.size(), rf)}
}

// AnyMember returns the set with quorums of one member, for a topology change that accepts data loss.
func (s ReplicaSet) AnyMember() ReplicaSet {
	s.quorum = min(1, s.members.size())
	s.lossy = true
	s.fence = s.quorum
	return s
}

// Survivors returns the set with the quorum that applies after members were lost for good. The argument "of" is the
// former number of members. Any Fence(of, rf) survivors together hold every version that a former quorum held.
func (s ReplicaSet) Survivors(of, rf int) ReplicaSet {
	s.quorum = min(Fence(of, rf), s.members.size())
	s.all = s.members.size()
	s.fence = s.quorum
	return s
}

// Meets reports whether the responses of some targets satisfy a level in a key's current and future replica sets.
func Meets(sets [2]ReplicaSet, level coord.Level, responding Set) bool {
	plan := ReplicaPlan{sets: sets}
	t := tally{quorums: plan.quorums(level), yes: responding}
	return t.verdict() == won && sets[0].members|sets[1].members != 0
}

package coord

import (
	"time"

	"github.com/pairdb/coordinator/ring"
)

// Standing is the rank of a replica in the order in which a coordinator asks replicas.
type Standing uint8

// Replicas are asked in the order of the following ranks. A Far replica is healthy, but in another zone than the
// coordinator. A replica that is Behind has missed versions, which matters only at level One.
// Under load, healthy replicas are often Silent for a moment, so one whose disk is Stalled comes after them.
const (
	Preferred Standing = iota
	Far
	Slow
	Behind
	Silent
	Stalled
	Down
)

// String returns the name in reports, where a Stalled replica counts as silent.
func (s Standing) String() string {
	return [...]string{"preferred", "far", "slow", "behind", "silent", "silent", "down"}[s]
}

// ExplainedReplica is a replica of a key, as an operation would see the replica now.
type ExplainedReplica struct {
	Node        StorageNode
	Place       int // Place is the replica's position in the ring's preference list, from 1.
	Standing    Standing
	Unavailable error // Unavailable is why the replica cannot be used, if Standing is Down.
	ServesReads bool  // ServesReads is set if the replica rejects writes, but can still be read.
	Latency     time.Duration
	P95         time.Duration // P95 and Latency describe recent reads, and are 0 if there were none.
	Outstanding int           // Outstanding counts the calls that await the replica's response.
	Backlog     HintBacklog
}

// ExplainedLevel is what a consistency level requires of a key's replicas.
type ExplainedLevel struct {
	Level Level
	Need  int  // Need is the number of replicas that must respond.
	Met   bool // Met is set if enough replicas are usable for both reads and writes at this consistency level.
}

// Explanation describes where a key is stored, and what an operation on the key would do.
type Explanation struct {
	Epoch             uint64
	Token             ring.Token
	PartitionBy       ring.PartitionRule
	ReplicationFactor int
	Level             Level              // Level is the requested level, or the default.
	Replicas          []ExplainedReplica // Replicas are in the order in which an operation at Level would ask.
	Levels            []ExplainedLevel   // Levels has an entry each for One, Quorum and All.
	HedgeAfter        time.Duration      // HedgeAfter is how long a read waits before asking one more replica.
}

// Copy is what one replica holds for a key.
type Copy struct {
	Node    string
	Version Version       // Version is zero if the replica does not hold the key.
	Err     error         // Err is why the replica did not respond. Version is then meaningless.
	Took    time.Duration // Took is the replica's response time.
	// Relation compares the version's clock with the highest version's: Equal, Before (outdated) or Concurrent.
	Relation Relation
	Highest  bool // Highest is set if this replica holds the winning version, which a read would return.
}

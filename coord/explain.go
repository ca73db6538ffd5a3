package coord

import (
	"time"

	"github.com/pairdb/coordinator/ring"
)

// Standing is why a replica is asked earlier or later than others.
type Standing uint8

// Standings, from the first to be asked to the last. A Far replica is healthy, but in
// another zone than the coordinator. A replica that is Behind has missed versions. This
// matters only at level one, where a single response decides.
const (
	Preferred Standing = iota
	Far
	Slow
	Behind
	Silent
	Down
)

func (s Standing) String() string {
	return [...]string{"preferred", "far", "slow", "behind", "silent", "down"}[s]
}

// ExplainedReplica is a replica of a key, as an operation would see it now.
type ExplainedReplica struct {
	Node        StorageNode
	Place       int // in the ring's order, from 1
	Standing    Standing
	Unavailable error // the reason if Standing is Down
	Latency     time.Duration
	P95         time.Duration // of recent reads, like Latency; 0 if there were none
	Outstanding int           // calls that it has not responded to yet
	Backlog     HintBacklog
}

// ExplainedLevel is what a consistency level requires of a key's replicas.
type ExplainedLevel struct {
	Level Level
	Need  int // replicas that must respond
	Met   bool
}

// Explanation describes where a key is stored, and what an operation on it
// would do.
type Explanation struct {
	Epoch             uint64
	Token             ring.Token
	ReplicationFactor int
	Level             Level              // the requested one, or the default
	Replicas          []ExplainedReplica // in the order in which they would be asked at that level
	Levels            []ExplainedLevel   // for one, quorum and all
	HedgeAfter        time.Duration      // how long a read waits before it asks one more replica
}

// Copy is what one replica holds for a key.
type Copy struct {
	Node    string
	Version Version       // the zero Version if it holds none
	Err     error         // why it did not respond; Version is then meaningless
	Took    time.Duration // until it responded
	// Relation is how the version's clock relates to that of the highest
	// version: Equal, Before (outdated) or Concurrent (a conflict).
	Relation Relation
	Highest  bool // a read would return this version
}

package coord

import "time"

// Counters contains totals since the start, and current sizes, for metrics.
type Counters struct {
	HintsReplayed  uint64 // versions that were delivered to nodes that had missed them
	HintsGivenUp   uint64 // dropped because the limits were reached; their ranges are owed instead
	HintsInMemory  int64  // bytes of hints that are not stored yet
	CachedTenants  int
	EvictedTenants uint64 // dropped from the cache because it was full
	Watches        int64  // open now
	WatchResyncs   uint64 // watches that sent all keys again, because changes may have been missed
}

// MaintenanceStats counts the housekeeping work of this coordinator.
type MaintenanceStats struct {
	LeaseHolder bool  // it does the housekeeping now
	KeysCopied  int64 // by topology changes
	BytesCopied int64 // of their values
	Repairs     RepairStats
	Collected   int64 // tombstones and expired values that were collected
}

// RepairStats counts what this coordinator has compared and repaired.
type RepairStats struct {
	Compared int64 // spans
	Differed int64 // spans that differed
	Skipped  int64 // spans for which a replica did not answer
	Repaired int64 // keys
	Bytes    int64 // of their values
	Rounds   int64 // comparisons of all data
}

// NodeState is what this coordinator knows about a registered storage node.
type NodeState struct {
	StorageNode
	Keys             int64         // as last reported by the node, including tombstones; 0 before the first report
	DiskUsedFraction float64       // 0 to 1, as last reported by the node
	Unavailable      error         // why it cannot be used now, or nil
	Latency          time.Duration // recent mean of its answers; 0 if there were none
	ClockKnown       bool          // the node has reported its wall clock
	ClockOffset      time.Duration // how far its wall clock is ahead of the time that this coordinator uses
	Backlog          HintBacklog   // hints and ranges that it is owed
}

// RunningCoordinator is a coordinator of the cluster, as it describes itself.
type RunningCoordinator struct {
	Writer      Writer
	Version     string    // of its software
	StartedAt   time.Time // in whole seconds
	GRPCAddress string
	OpsAddress  string
}

// Status is the state of this coordinator.
type Status struct {
	NodeID      string
	Incarnation uint64
	Epoch       uint64
	StartedAt   time.Time
	InFlight    int // operations in progress
	Nodes       []NodeState
	Maintenance MaintenanceStats
	// ClockCorrection is what this coordinator adds to its wall clock, because
	// that differs from those of most storage nodes.
	ClockCorrection time.Duration
}

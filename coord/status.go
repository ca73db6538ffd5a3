package coord

import (
	"time"

	"github.com/pairdb/coordinator/ring"
)

// Counters contains totals since the start, and current sizes, for metrics.
type Counters struct {
	HintsReplayed  uint64 // versions that were delivered to nodes that had missed them
	HintsGivenUp   uint64 // dropped because the limits were reached; their ranges are dirty instead
	HintsInMemory  int64  // bytes of hints that are not stored yet
	CachedTenants  int
	EvictedTenants uint64 // dropped from the cache because it was full
	Watches        int64  // open now
	Catalog        CatalogStats
	WatchResyncs   uint64 // watches that sent all keys again, because changes may have been missed
	Transactions   TransactionStats
	LastBackup     int64 // when the last verified backup of all tenants began, in Unix seconds; 0 if none is known
}

// MaintenanceStats counts the maintenance work of this coordinator.
type MaintenanceStats struct {
	LeaseHolder bool  // it does the maintenance now
	KeysCopied  int64 // by topology changes
	BytesCopied int64 // of their values
	Repairs     RepairStats
	Collected   int64 // tombstones and expired values that were collected
	// OldestDead is the age of the oldest tombstone, expired value or ended lease that the
	// last collection has left; 0 if there is none, or no collection has finished yet.
	OldestDead time.Duration
}

// RepairStats counts what this coordinator has compared and repaired.
type RepairStats struct {
	Compared int64 // spans
	Differed int64 // spans that differed
	Skipped  int64 // spans for which a replica did not respond
	Repaired int64 // keys
	Bytes    int64 // of their values
	Rounds   int64 // comparisons of all data
}

// NodeState is what this coordinator knows about a registered storage node.
type NodeState struct {
	StorageNode
	Version          string          // of its software, as last reported
	Supports         ClusterVersions // likewise; zero before the first report
	Keys             int64           // as last reported by the node, including tombstones; 0 before the first report
	DiskUsedFraction float64         // 0 to 1, as last reported by the node
	Unavailable      error           // why it cannot be used now, or nil
	Latency          time.Duration   // recent mean of its responses; 0 if there were none
	ClockKnown       bool            // the node has reported its wall clock
	ClockOffset      time.Duration   // how far its wall clock is ahead of the time that this coordinator uses
	Backlog          HintBacklog     // its hints and dirty ranges
	DamagedShare     float64         // of all tokens, 0 to 1, as last reported by the node
	Rebuilding       bool            // its disk, or a part of it, is being filled from other replicas
}

// RunningCoordinator is a coordinator of the cluster, as it describes itself.
type RunningCoordinator struct {
	Writer      Writer
	Version     string // of its software
	Supports    ClusterVersions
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
	Catalog     CatalogStats
	// TargetVersion is the newest cluster version that this coordinator or a storage node
	// supports. That of the cluster is a part of Epoch.
	TargetVersion ClusterVersion
	// ClockCorrection is what this coordinator adds to its wall clock, because
	// that differs from those of most storage nodes.
	ClockCorrection time.Duration
	LastBackup      int64 // see Counters
}

// RepairRequest asks for a comparison of replicas.
type RepairRequest struct {
	Tenant string    // id; empty: all tenants
	Span   ring.Span // of tokens
}

// RepairProgress is the progress of a repair.
type RepairProgress struct {
	Spans, Compared, Differed int64 // spans in total, compared, and found to differ
	Keys, Bytes               int64 // repaired
	// Skipped counts the spans that could not be compared completely, because
	// a replica did not respond.
	Skipped int64
}

// Events are callbacks for metrics and logs. A nil callback is ignored. They
// are called from any goroutine while a request waits, so they must return
// quickly, and must not call the engine.
type Events struct {
	// Conflict is called if two versions of a key were written without
	// knowledge of each other. Winner has replaced, or will replace, loser.
	Conflict func(tenant, key string, winner, loser Head)
	// Repair is called when a version is sent to a replica that lacked it.
	Repair func(tenant, key, node string)
	// QuorumFailure is called when an operation ("write", "read" or "delete")
	// fails with ErrNoQuorum.
	QuorumFailure func(operation string, err *QuorumError)
	// TenantCache is called when a tenant is looked up. Hit is true if the
	// metadata store was not asked.
	TenantCache func(hit bool)
	// ReplicaCall is called when a call on a node has ended.
	ReplicaCall func(node string, kind CallKind, took time.Duration, err error)
	// Hedge is called when an additional replica is asked, because another one
	// is slow.
	Hedge func(node string)
	// Wait is called when an operation has ended that had to wait for replicas,
	// because those that could be reached were too few.
	Wait func()
	// ClockCorrected is called when the coordinator begins to add something to
	// its wall clock, because it differs from those of most storage nodes, when
	// that changes, and with 0 when it ends.
	ClockCorrected func(by time.Duration)
	// Renamed is called when the coordinator has taken another node id, because another
	// process holds the one that it had.
	Renamed func(id string)
	// ZoneEmpty is called when the coordinator learns that storage nodes have zones, but
	// none has its own zone. Others are their zones, sorted.
	ZoneEmpty func(others []string)
	// MetadataRestored is called when the metadata store had gone back in time, and was
	// brought up to date. Recovery.Nodes is not set.
	MetadataRestored func(Recovery)
	// Isolated is called with true when the coordinator reaches no majority of the storage
	// nodes although another one does, and with false when that is no longer known to be so.
	Isolated func(bool)
	// Background is called when work fails that no request waits for. What
	// describes that work.
	Background func(what string, err error)
}

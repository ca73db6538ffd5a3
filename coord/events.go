package coord

import "time"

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

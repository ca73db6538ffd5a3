package coord

import "time"

// For a backup, all nodes stop committing for a moment, and each node takes a snapshot. Together, the snapshots are the
// disks after a power failure at that moment.
//
// A snapshot lives in the node's memory. It ends with a CloseSnapshotRequest, after SnapshotIdleTime without a read, at
// a restart, when the disk is about to fill up, and before a DiscardRequest or a ClearRequest drops anything.

// These limits apply to the snapshots of a storage node.
const (
	MaxSnapshots     = 4
	SnapshotIdleTime = 10 * time.Minute
	MaxHoldTime      = 2 * time.Second // MaxHoldTime caps HoldRequest.Limit.
)

// SnapshotID identifies the snapshots that the nodes take together. A SnapshotID is random, and 0 means no snapshot.
type SnapshotID uint64

// HoldRequest makes a node take a snapshot, and returns the snapshot's moment. The node then commits nothing until
// a ReleaseRequest or the time limit. Reads go on. The error is ErrOverloaded if MaxSnapshots snapshots are being
// read, and ErrPromisesOpen if the node has a multi-key promise.
type HoldRequest struct {
	returns[Moment]
	Snapshot SnapshotID
	Limit    time.Duration // Limit is how long the node waits for the release.
}

// Check implements NodeRequest.
func (r HoldRequest) Check() error {
	if r.Snapshot == 0 {
		return malformed("the snapshot has no id")
	}
	return nil
}

// ReleaseRequest lets a node commit again. If the node was not holding its commits any more, it closes the snapshot
// and returns ErrSnapshotLost. The response relates the snapshot to an earlier snapshot, the base.
type ReleaseRequest struct {
	returns[Delta]
	Snapshot SnapshotID
	Base     NodeMark
}

// CloseSnapshotRequest ends a snapshot, and is idempotent.
type CloseSnapshotRequest struct {
	returns[Done]
	Mark NodeMark
	// Remember makes the node durably record the mark as the possible base of later snapshots, or fail with
	// ErrSnapshotLost if the snapshot has ended without that record.
	Remember bool
}

// SnapshotRequest asks for a page of the users' keys (see IsInternalKey) in a snapshot, in the order of tokens. It
// fails with ErrSnapshotLost if the node lacks the snapshot. Fields without a comment mean the same as in ScanRequest.
type SnapshotRequest struct {
	returns[ScanPage]
	Snapshot SnapshotID // Snapshot is required.
	Keyspace string     // Keyspace is required.
	// A nonzero Since limits the export to locked versions, and to versions that the node has stored after this moment.
	Since Moment
	// Records adds the keys for which IsBackedUpRecord holds.
	Records bool

	After      *Position
	Limit      int
	ValueBytes int
}

// Check implements NodeRequest.
func (r SnapshotRequest) Check() error {
	if r.Snapshot == 0 || r.Keyspace == "" {
		return malformed("an export needs a snapshot and a keyspace")
	}
	return checkLimit(r.Limit)
}

// NodeMark identifies a snapshot of one storage node.
type NodeMark struct {
	Snapshot SnapshotID
	At       Moment
}

// Delta relates a snapshot of a storage node to an earlier snapshot, the base.
type Delta struct {
	Lineage Lineage
	// Known is set if the node can list the changed keyspaces. After a restart, for example, it cannot.
	Known bool
	// Keyspaces has each keyspace in which the node has stored a user's key since the base, or in which the export of
	// the base has met a lock. It may have others too.
	Keyspaces []string
}

// MaxDeltaBytes limits the total length of the names in a list of changed keyspaces.
const MaxDeltaBytes = 1 << 20

// Lineage says whether an export with SnapshotRequest.Since finds every change since an earlier snapshot.
type Lineage uint8

const (
	// LineageUnknown means that the earlier snapshot is not from the past of this disk. For example, the disk has gone
	// back to an older copy, or a clone of the disk has taken that snapshot.
	LineageUnknown Lineage = iota
	// LineageCollected means that the node has dropped a tombstone that was stored after the earlier snapshot.
	LineageCollected
	// LineageIntact means that the export finds every change.
	LineageIntact
)

// SnapshotStats counts the snapshots of a storage node since the node's start.
type SnapshotStats struct {
	Open   int
	Taken  uint64
	Lost   uint64        // Lost counts the snapshots that the node has ended without being asked to.
	Paused time.Duration // Paused is how long the node has held its commits, in total.
	// JournalMisses counts the incremental scans of a keyspace that had to read unchanged records too.
	JournalMisses uint64
}

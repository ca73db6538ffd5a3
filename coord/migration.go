package coord

import (
	"time"

	"github.com/pairdb/coordinator/ring"
)

// MigrationKind is the kind of a topology change.
type MigrationKind string

// MigrationReplace gives a node's place in the ring to an empty data directory. MigrationResize changes a tenant's
// replication factor. MigrationZones makes the placement of replicas follow the zones of all members,
// and regroups them.
const (
	MigrationAdd     MigrationKind = "add"
	MigrationReplace MigrationKind = "replace"
	MigrationRemove  MigrationKind = "remove"
	MigrationResize  MigrationKind = "resize"
	MigrationZones   MigrationKind = "zones"
)

// Type returns the name of the kind that clients and operators see:
// node_addition, node_deletion, replication_change or zone_change.
func (k MigrationKind) Type() string {
	switch k {
	case MigrationRemove:
		return "node_deletion"
	case MigrationResize:
		return "replication_change"
	case MigrationZones:
		return "zone_change"
	}
	return "node_addition"
}

// MigrationStatus is the state of a migration.
type MigrationStatus string

// A pending migration waits for other migrations to end, or for nodes to respond or to drop the keys of former ranges.
const (
	MigrationPending    MigrationStatus = "pending"
	MigrationInProgress MigrationStatus = "in_progress"
	MigrationCompleted  MigrationStatus = "completed"
	MigrationFailed     MigrationStatus = "failed"
	MigrationCancelled  MigrationStatus = "cancelled"
)

// Migration is a topology change in two steps, each of which begins a new epoch. After the first step, every
// operation needs both the old and the new replicas. After the second step, an operation needs only the new
// replicas, or only the old replicas if the migration was cancelled.
type Migration struct {
	ID     string          `json:"id"`
	Kind   MigrationKind   `json:"kind"`
	Status MigrationStatus `json:"status"`
	// Node is the id of the node that is added, replaced or removed.
	Node string `json:"node,omitempty"`
	// Tenant is the id of the tenant whose replication factor changes.
	Tenant   string `json:"tenant,omitempty"`
	Keyspace string `json:"keyspace,omitempty"` // Keyspace tells Tenant from a later tenant with the same id.
	// A MigrationResize changes the tenant's replication factor From into To.
	From int `json:"from,omitempty"`
	To   int `json:"to,omitempty"`
	// Zones maps node ids to the new zones while a MigrationZones is in progress.
	Zones map[string]string `json:"zones,omitempty"`
	// Groups maps node ids to the new groups likewise.
	Groups map[string]string `json:"groups,omitempty"`
	// Joining is the node to be added, or the new data directory and address of a replaced node.
	Joining *StorageNode `json:"joining,omitempty"`
	// Older is non-zero if the node runs on an outdated copy of its disk, which must be cleared first. The value is the
	// highest known generation of the disk (see Header.Generation).
	Older uint64 `json:"older,omitempty"`
	// Force removes a node that is lost. The other nodes rebuild the lost node's data.
	Force bool `json:"force,omitempty"`
	// AcceptLoss lets a rebuild continue with the remaining replicas, which may lack acknowledged writes.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	// AlsoLost are other nodes whose empty disks this migration fills too. The migrations of the other nodes stay
	// pending, and end together with this migration.
	AlsoLost []string `json:"also_lost,omitempty"`
	// Damaged maps node ids to spans that a rebuild in progress treats as lost, on disks that are otherwise intact.
	Damaged map[string][]ring.Span `json:"damaged,omitempty"`
	// Partial limits the rebuild of a node's disk to the corrupt token spans in Damaged. The node keeps its other keys.
	Partial bool `json:"partial,omitempty"`
	// Discarding is set while nodes may delete their corrupt token spans (Damaged),
	// which are refilled in a later epoch.
	Discarding bool `json:"discarding,omitempty"`
	// StalledDrain is the last draining epoch in which the migration has waited in vain for the multi-key promises to
	// end, or 0.
	StalledDrain uint64 `json:"stalled_drain,omitempty"`
	// Drained is set if the epoch before Joint was a draining one.
	Drained bool `json:"drained,omitempty"`
	// Joint is the epoch from which operations need both the old and the new replicas,
	// or 0 before the migration begins.
	Joint uint64 `json:"joint,omitempty"`
	// Copied is set in the last joint epoch, which follows the copy. Readings need the new replicas only from then on.
	Copied bool `json:"copied,omitempty"`
	// Attempt changes when copying the data must begin again, for example because the metadata store lacked tenants.
	Attempt   uint64    `json:"attempt,omitempty"`
	CreatedAt time.Time `json:"created_at"`
	StartedAt time.Time `json:"started_at,omitzero"`
	EndedAt   time.Time `json:"ended_at,omitzero"`
	Error     string    `json:"error,omitempty"` // Error is why the migration failed.
	// PausedFor is the id of the node whose lack of disk space has paused the copy.
	PausedFor string `json:"paused_for,omitempty"`
	// Warning tells the operator who has requested the migration about its risks. It is not stored.
	Warning string `json:"-"`
}

// LastJoint returns the last epoch of a migration that has begun, and has never had to begin again.
func (m *Migration) LastJoint() uint64 {
	if m.Copied {
		return m.Joint + 1
	}
	return m.Joint
}

// MigrationProgress says how far a migration has copied the data.
type MigrationProgress struct {
	Keys  int64 `json:"keys"`  // Keys counts the keys examined so far.
	Total int64 `json:"total"` // Total is the number of keys to examine, as estimated when the migration began.
	Bytes int64 `json:"bytes"` // Bytes is the size of the copied values.
	// Part estimates the fraction, from 0 to 1, of the copy that is done.
	Part float64 `json:"part"`
	// LowWaterMoved is set once the new replicas have stored the low-water marks (see LowWaterMark).
	LowWaterMoved bool `json:"marks_moved,omitempty"`
	// After is the position after which the migration continues to copy keys.
	After *Position `json:"after,omitempty"`
	// Waiting describes what the migration waits for, or is empty.
	Waiting string `json:"-"`
}

// MigrationState is a migration, with how far it has copied the data.
type MigrationState struct {
	Migration
	MigrationProgress
	// Ends is the expected or actual end of the migration, or zero if there is no estimate.
	Ends time.Time
}

// Loss names the tenants that had all replicas of a part of the ring on disks that were replaced.
type Loss struct {
	Nodes   []string // Nodes are the ids of the nodes whose disks were replaced together.
	Tenants []string // Tenants are sorted ids.
}

// LossReported is how long Status reports a Loss after the end of the rebuild.
const LossReported = 24 * time.Hour

// Removal is how to remove a node.
type Removal struct {
	// Force removes a node that is lost. The node's data is rebuilt from the other replicas.
	Force bool
	// AcceptLoss allows the removal even if some keys have no other replica.
	AcceptLoss bool
}

// PlanRequest asks for an estimate of one topology change: adding a node, removing one, or placing replicas by zone.
type PlanRequest struct {
	Add    *StorageNode
	Remove string
	How    Removal
	Zones  bool
}

// Plan estimates the data that a topology change would move.
type Plan struct {
	Ranges int // Ranges counts the ranges whose replicas would change.
	Keys   int64
	Bytes  int64
	Moves  []PlanMove // Moves are sorted by node ids.
	Nodes  []PlanNode // Nodes are sorted by id, and include the added or removed node.
	// Zones are the zones after the change, sorted by name. A cluster without zones has none.
	Zones    []PlanZone
	Refusal  string // Refusal says why the change would be refused, or is empty.
	Warnings []string
}

// PlanMove is the data that one node would receive from another in a topology change.
type PlanMove struct {
	From, To string
	Ranges   int
	Keys     int64
	Bytes    int64
}

// PlanNode is what a node would hold before and after a topology change. A share is the node's fraction, from 0 to 1,
// of all replicas of the tenants with the highest replication factor.
type PlanNode struct {
	ID                      string
	KeysBefore, KeysAfter   int64
	ShareBefore, ShareAfter float64
	GroupBefore, GroupAfter string // A group is empty while the node is no member, or the cluster has no groups.
	// Disk is the node's space now, or zero if that is unknown.
	Disk DiskSpace
	// UsedAtPeak is Disk.Used at the end of the copy, and UsedAfter once the ranges that have moved away are removed.
	UsedAtPeak, UsedAfter int64
}

// PlanZone says what the failure of a zone would cost after a topology change.
type PlanZone struct {
	Name string
	// LostShare is the fraction of the ring, from 0 to 1, that would have no majority. The zone may fail if it is 0.
	LostShare float64
}

// DiskSpace describes the file system of a storage node, in bytes.
type DiskSpace struct {
	Used    int64 // Used includes the files of other programs.
	Free    int64
	Reserve int64 // Reserve is the free space below which the node rejects new data.
}

// Known reports whether the node has reported its space.
func (d DiskSpace) Known() bool { return d != DiskSpace{} }

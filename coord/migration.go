package coord

import (
	"time"

	"github.com/pairdb/coordinator/ring"
)

// MigrationKind is the kind of a topology change.
type MigrationKind string

// Kinds of migrations. MigrationReplace gives a node's place to an empty data
// directory. MigrationZones applies the zones of all members.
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

// A pending migration waits for others to end, or for nodes to drop keys that
// they do not own.
const (
	MigrationPending    MigrationStatus = "pending"
	MigrationInProgress MigrationStatus = "in_progress"
	MigrationCompleted  MigrationStatus = "completed"
	MigrationFailed     MigrationStatus = "failed"
	MigrationCancelled  MigrationStatus = "cancelled"
)

// Migration is a topology change. It has two steps, and each begins a new
// epoch. After the first step, every operation needs both the replicas before
// the change and those after it. After the second step, it needs only those
// after it, or only those before it if the migration was cancelled.
type Migration struct {
	ID       string          `json:"id"`
	Kind     MigrationKind   `json:"kind"`
	Status   MigrationStatus `json:"status"`
	Node     string          `json:"node,omitempty"`     // id, if it changes one node
	Tenant   string          `json:"tenant,omitempty"`   // id, for a resize
	Keyspace string          `json:"keyspace,omitempty"` // of that tenant; a later tenant with the same id has another
	From     int             `json:"from,omitempty"`     // replication factor, for a resize
	To       int             `json:"to,omitempty"`
	// Zones contains the zones of the members after a change of zones, by node id. It is
	// set while the change is in progress.
	Zones map[string]string `json:"zones,omitempty"`
	// Joining is the node to be added, or the data directory and address that
	// replace a node's own.
	Joining *StorageNode `json:"joining,omitempty"`
	// Older is set if the node's disk is an older copy that must be cleared
	// first. It is the highest known generation of the disk.
	Older uint64 `json:"older,omitempty"`
	// Force removes a node that is lost. The other nodes rebuild what it held.
	Force bool `json:"force,omitempty"`
	// AcceptLoss lets a rebuild continue with whichever replicas are
	// left, although acknowledged writes may be missing on them.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	// AlsoLost are other nodes whose empty disks the migration fills too. Their own
	// migrations stay pending, and end with it.
	AlsoLost []string `json:"also_lost,omitempty"`
	// Damaged contains, by node id, spans that a rebuild treats as lost although the rest of
	// the disk is intact. It is set while the rebuild is in progress.
	Damaged map[string][]ring.Span `json:"damaged,omitempty"`
	// Partial limits a replacement to Damaged. The node keeps its disk.
	Partial bool `json:"partial,omitempty"`
	// Discarding is set while nodes may delete what they hold of Damaged. The copy begins
	// in a later epoch.
	Discarding bool `json:"discarding,omitempty"`
	// Joint is the epoch of the first step, or 0 before it.
	Joint uint64 `json:"joint,omitempty"`
	// Attempt changes when the copy must begin again, because the metadata store may have
	// lacked tenants.
	Attempt   uint64    `json:"attempt,omitempty"`
	CreatedAt time.Time `json:"created_at"`
	StartedAt time.Time `json:"started_at,omitzero"`
	EndedAt   time.Time `json:"ended_at,omitzero"`
	Error     string    `json:"error,omitempty"` // why it failed
}

// MigrationProgress is the progress of a migration's copy.
type MigrationProgress struct {
	Keys  int64 `json:"keys"`  // examined so far
	Total int64 `json:"total"` // estimated at the start
	Bytes int64 `json:"bytes"` // of values that were copied
	// Part is the finished share of the tokens that move, from 0 to 1.
	Part float64 `json:"part"`
	// MarksMoved is true once the new replicas know the low-water marks of the old ones
	// (see Call.LowWaterMark).
	MarksMoved bool `json:"marks_moved,omitempty"`
	// After is the position after which the copy continues.
	After *Position `json:"after,omitempty"`
	// Waiting is what the migration waits for, if it does.
	Waiting string `json:"-"`
}

// MigrationState is a migration with its progress.
type MigrationState struct {
	Migration
	MigrationProgress
	// Ends is the expected or actual end. It is zero if it cannot be
	// estimated.
	Ends time.Time
}

// Removal is how to remove a node.
type Removal struct {
	// Force removes a node that is lost. Its data is rebuilt from the other
	// replicas.
	Force bool
	// AcceptLoss allows the removal even if some keys have no other replica.
	AcceptLoss bool
}

// PlanRequest describes a topology change: a node to be added, the id of a node
// to be removed, or the recorded zones of all nodes.
type PlanRequest struct {
	Add    *StorageNode
	Remove string
	How    Removal
	Zones  bool
}

// Plan is the data that a topology change would move. Its figures are
// estimates.
type Plan struct {
	Ranges int // whose replicas would change
	Keys   int64
	Bytes  int64
	Moves  []PlanMove // sorted by node ids
	Nodes  []PlanNode // sorted by id, including the added or removed node
}

// PlanMove is what one node would receive from another.
type PlanMove struct {
	From, To string
	Ranges   int
	Keys     int64
	Bytes    int64
}

// PlanNode is what a node holds before and after the change. Shares are from 0
// to 1, and refer to all replicas of tenants with the highest replication
// factor.
type PlanNode struct {
	ID                      string
	KeysBefore, KeysAfter   int64
	ShareBefore, ShareAfter float64
}

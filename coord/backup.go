package coord

import (
	"time"

	"github.com/pairdb/coordinator/ring"
)

// KeyVersion is a key with one version, as listed in backups and watches.
type KeyVersion struct {
	Key     string
	Version Version
	// Undecided marks a version from a snapshot that may never take effect in the running cluster.
	Undecided bool
}

// BackupRequest begins a backup.
type BackupRequest struct {
	Snapshot bool        // Snapshot asks for a backup of one moment.
	Previous *BackupMark // Previous is the mark of the backup that an incremental backup would build on, or nil.
	// Earlier has the marks of other permitted bases, newest first. One of them replaces Previous if that lets a
	// storage node take part which Previous lacks.
	Earlier []*BackupMark
}

// BackupStart is what a client learns before exporting.
type BackupStart struct {
	Cluster string    // Cluster is the id of the cluster (see Topology.Cluster).
	At      time.Time // The time At is the moment of the snapshot, or else the present time, by the cluster's clock.
	// Version is the cluster version.
	Version ClusterVersion
	// Migrating is set while a migration runs, which forces full backups.
	Migrating bool
	// Snapshot is nil unless the request has asked for a snapshot.
	Snapshot *Snapshot
	// Full is why the backup cannot build on BackupRequest.Previous. Without a Snapshot, Full is always set.
	Full string
	// BaseIndex is 0 if an incremental backup builds on BackupRequest.Previous, and i+1 for BackupRequest.Earlier[i].
	BaseIndex int
	// Changes is nil if every tenant must be exported.
	Changes *BackupChanges
	Indexes []Index // Indexes are the definitions of the secondary indexes, oldest first.
}

// BackupChanges says which tenants an incremental backup must export. It may skip a tenant that its base holds
// completely, whose replication factor is in Factors, and whose keyspace is not in Keyspaces.
type BackupChanges struct {
	Keyspaces []string // Keyspaces is sorted.
	Factors   []int    // Factors has the replication factors for which the reporting nodes cover the ring.
}

// BackupMark identifies the snapshots of one backup. An incremental backup has the changes since the previous mark.
type BackupMark struct {
	Snapshot SnapshotID // Snapshot is 0 in the mark of a backup without a snapshot.
	At       time.Time  // The time At is the moment of the backup, by the cluster's clock.
	Epoch    uint64
	Nodes    map[string]Moment // Nodes maps the id of each storage node that has taken part to its snapshot's moment.
}

// Snapshot describes the snapshots that the storage nodes have taken at one moment.
// Any coordinator can export a Snapshot.
type Snapshot struct {
	BackupMark
	Cluster string
	Ring    []ring.Node // Ring has the members at that moment.
	// Base is the mark of the previous backup, with only the nodes that have confirmed the mark. Base is nil if the
	// backup must be full.
	Base *BackupMark
}

// Verdicts records, for each transaction whose locks an export has met, whether the transaction counts as committed.
type Verdicts map[TransactionID]bool

// ExportRequest asks for all versions of a tenant's keys, with values, including tombstones and expired values.
type ExportRequest struct {
	Tenant string
	// Snapshot is what the export reads. Without a Snapshot, the export reads each key at another time.
	Snapshot *Snapshot
	// Keyspace and After are copied from the last ExportPage to resume an interrupted export,
	// and Verdicts from all pages.
	// The export fails with ErrTenantNotFound if the keyspace no longer belongs to the tenant.
	Keyspace string
	After    *Position
	Verdicts Verdicts
	// A non-nil Since makes the export of a Snapshot incremental, and must be the mark that Snapshot.Base comes from.
	// An export without a Snapshot ignores Since.
	Since   *BackupMark
	Records bool // Records is that of SnapshotRequest.
	// Cluster is the expected cluster id, or empty. A cluster with another id fails with ErrInvalidRequest.
	Cluster string
	// AcceptLoss reads from whichever replicas respond, instead of from quorums.
	// AcceptLoss excludes Snapshot and Since.
	AcceptLoss bool
}

// ExportPage is a part of an export, in token order. The export continues after the position After, or ends if nil.
type ExportPage struct {
	Versions []KeyVersion
	Keyspace string
	After    *Position
	Verdicts Verdicts // Verdicts has the transactions that the export has judged since the previous page.
	// Missing has the sorted ids of the nodes that an export of a Snapshot, or with AcceptLoss,
	// has done without so far.
	Missing []string
	// PartitionBy is the rule of Keyspace, which decides the order of Versions.
	PartitionBy ring.PartitionRule
}

// ImportResult counts the versions of an import.
type ImportResult struct {
	Written int64 // Written counts the imported versions that at least one replica lacked.
	Kept    int64 // Kept counts the imported versions for which the replicas already held the same or a newer version.
	// Newer counts the imported versions for which the replicas held a newer version. Kept includes Newer.
	Newer int64
}

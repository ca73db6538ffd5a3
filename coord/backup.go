package coord

import "time"

// KeyVersion is a key with one version, as listed in backups and watches.
type KeyVersion struct {
	Key     string
	Version Version
}

// ExportRequest asks for all versions of a tenant's keys, with values, including tombstones and expired values.
type ExportRequest struct {
	Tenant string
	// Keyspace and After are copied from the last ExportPage to resume an interrupted export. The export fails with
	// ErrTenantNotFound if the keyspace no longer belongs to the tenant.
	Keyspace string
	After    *Position
	// A non-nil Since makes the export incremental: versions certainly unchanged since that earlier backup may be omitted.
	Since *BackupMark
	// Cluster is the expected cluster id, or empty. A cluster with another id fails with ErrInvalidRequest.
	Cluster string
	// AcceptLoss reads from whichever replicas respond, instead of from quorums. AcceptLoss requires a nil Since.
	AcceptLoss bool
}

// BackupMark is the state of the storage nodes when a backup began. An incremental backup contains the changes
// since the mark of the previous backup.
type BackupMark struct {
	// At is when the backup began, by the cluster's clock.
	At    time.Time
	Epoch uint64
	// Nodes maps each member's disk UUID to the time of its last write. Members that did not respond are missing.
	Nodes map[string]Moment
}

// BackupStart is what a client learns before exporting: the state to record, and whether the backup must be full.
type BackupStart struct {
	Cluster string // Cluster is the id of the cluster (see Topology.Cluster).
	Mark    BackupMark
	Full    string // Full is the reason why the backup cannot be incremental, or empty.
}

// ExportPage is a part of an export, in token order. The export continues after the position After, or ends if nil.
type ExportPage struct {
	Versions []KeyVersion
	Keyspace string
	After    *Position
	Missing  []string // Missing has the sorted ids of the nodes that have failed so far in an export with AcceptLoss.
}

// ImportResult counts the versions of an import.
type ImportResult struct {
	Written int64 // Written counts the imported versions that at least one replica lacked.
	Kept    int64 // Kept counts the imported versions for which the replicas already held the same or a newer version.
	Newer   int64 // Newer counts the imported versions for which the replicas held a newer version. Kept includes Newer.
}

package coord

import "time"

// KeyVersion is a key with one version of it, as backups contain them.
type KeyVersion struct {
	Key     string
	Version Version
}

// ExportRequest asks for everything that is held for a tenant: all versions
// with their values, including tombstones and expired values.
type ExportRequest struct {
	Tenant string
	// Keyspace and After continue an earlier export. Both come from its last
	// ExportPage. The export fails with ErrTenantNotFound if the keyspace is
	// no longer the tenant's.
	Keyspace string
	After    *Position
	// Since limits the export, unless it is nil, to versions that may have
	// changed after this mark. It may contain others.
	Since *BackupMark
	// Cluster, unless it is empty, makes every other cluster fail with ErrInvalidRequest.
	Cluster string
	// AcceptLoss reads from whichever replicas respond, instead of from quorums. Since
	// must be nil.
	AcceptLoss bool
}

// BackupMark is the state of the storage nodes when a backup began. The next
// backup can then be incremental: it contains what has changed since.
type BackupMark struct {
	At    time.Time // by the cluster's clock
	Epoch uint64    // of the ring
	// Nodes says when each member had last stored something, by the UUID of its
	// disk. Members that did not respond are missing.
	Nodes map[string]Moment
}

// BackupStart is the beginning of a backup.
type BackupStart struct {
	Cluster string // see Topology.Cluster
	Mark    BackupMark
	Full    string // why this backup cannot be incremental; empty if it can
}

// ExportPage is a part of an export, in the order of tokens. The export
// continues after After, which is nil at the end.
type ExportPage struct {
	Versions []KeyVersion
	Keyspace string
	After    *Position
	Missing  []string // with AcceptLoss: the sorted ids of the nodes that have failed so far
}

// ImportResult counts the versions of an import.
type ImportResult struct {
	Written int64 // versions that at least one replica lacked
	Kept    int64 // versions that replicas already held, or had replaced by a higher one
	Newer   int64 // of Kept: versions that a higher one had replaced
}

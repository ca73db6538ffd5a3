package coord

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
)

// The catalog is what is needed to find data: the topology, and a record of every
// tenant id that was ever used. The metadata store orders its changes, and every
// storage node keeps a copy, so that a store that went back in time can be restored.

// TenantRecord is the latest state of a tenant id. The record of a deleted tenant
// has only ID, Generation and Deleted. The zero value means that there is no record.
type TenantRecord struct {
	ID string `json:"id"`
	// Generation is the number of tenants with this id that were deleted before this one.
	Generation        uint64       `json:"generation,omitempty"`
	Deleted           bool         `json:"deleted,omitempty"`
	ReplicationFactor int          `json:"replication_factor,omitempty"`
	Since             uint64       `json:"since,omitempty"`      // as in Tenant
	CreatedAt         int64        `json:"created_at,omitempty"` // Unix seconds
	UpdatedAt         int64        `json:"updated_at,omitempty"` // Unix seconds
	Limits            TenantLimits `json:"limits,omitzero"`
}

// Record returns the tenant's record.
func (t *Tenant) Record() TenantRecord {
	return TenantRecord{
		ID: t.ID, Generation: generationOfKeyspace(t.Keyspace), ReplicationFactor: t.ReplicationFactor, Since: t.Since,
		CreatedAt: t.CreatedAt.Unix(), UpdatedAt: t.UpdatedAt.Unix(), Limits: t.Limits,
	}
}

// After reports whether r is a later state of its id than o. Every change of a tenant
// makes its record later, and every record is later than none.
func (r TenantRecord) After(o TenantRecord) bool {
	if r.ID == "" || o.ID == "" {
		return r.ID != ""
	}
	return cmp.Or(cmp.Compare(r.Deletions(), o.Deletions()), cmp.Compare(r.Generation, o.Generation),
		cmp.Compare(r.Since, o.Since), cmp.Compare(r.UpdatedAt, o.UpdatedAt)) > 0
}

// Deletions returns how many tenants with the id were deleted.
func (r TenantRecord) Deletions() uint64 {
	if r.Deleted {
		return r.Generation + 1
	}
	return r.Generation
}

// Covers reports whether a keyspace of the id is that of the record's tenant, or of an
// earlier one.
func (r TenantRecord) Covers(keyspace string) bool {
	return r.ID != "" && generationOfKeyspace(keyspace) <= r.Generation
}

// Deletes reports whether the record proves that a keyspace of the id was deleted.
func (r TenantRecord) Deletes(keyspace string) bool {
	return generationOfKeyspace(keyspace) < r.Deletions()
}

// Checksum returns a hash of all fields. The checksum of a set of records is the
// exclusive or of theirs.
func (r TenantRecord) Checksum() uint64 {
	l := r.Limits
	return hashOf(fmt.Appendln(nil, r.ID, r.Generation, r.Deleted, r.ReplicationFactor, r.Since, r.CreatedAt, r.UpdatedAt,
		l.OperationsPerSecond, l.BytesPerSecond, l.Concurrency, l.StoredBytes))
}

// TopologyStamp identifies a topology.
type TopologyStamp struct {
	Cluster string `json:"cluster"`
	Epoch   uint64 `json:"epoch"`
	Version uint64 `json:"version"`
	Ring    uint64 `json:"ring"` // hash of what decides the quorums of keys
}

// Stamp returns the stamp of t. All topologies of one epoch have the same Ring,
// unless the metadata store went back and issued the epoch twice.
func (t *Topology) Stamp() TopologyStamp {
	text := fmt.Appendln(nil, t.TenantsEpoch)
	for i := range t.Nodes {
		if n := &t.Nodes[i]; isMember(n) {
			text = fmt.Appendln(text, n.ID, n.VirtualNodes, n.PlacedZone)
		}
	}
	if m := t.Current(); m != nil {
		text = fmt.Appendln(text, m.ID, m.AcceptLoss, m.AlsoLost, m.Damaged, m.Discarding)
	}
	return TopologyStamp{Cluster: t.Cluster, Epoch: t.Epoch, Version: t.Version, Ring: hashOf(text)}
}

// Foreign reports whether two topologies belong to different clusters.
func (s TopologyStamp) Foreign(o TopologyStamp) bool {
	return s.Cluster != o.Cluster && s.Cluster != "" && o.Cluster != ""
}

// Conflicts reports whether two topologies of a cluster have different rings at one epoch.
func (s TopologyStamp) Conflicts(o TopologyStamp) bool {
	return !s.Foreign(o) && s.Epoch == o.Epoch && s.Ring != o.Ring && s.Version != 0 && o.Version != 0
}

// After reports whether s is a later topology of the same cluster. It is false if they conflict.
func (s TopologyStamp) After(o TopologyStamp) bool {
	return !s.Foreign(o) && !s.Conflicts(o) && cmp.Or(cmp.Compare(s.Epoch, o.Epoch), cmp.Compare(s.Version, o.Version)) > 0
}

// MaxCatalogPage is the maximum number of tenant records in a request or response.
const MaxCatalogPage = 1000

// CatalogRequest changes and reads a storage node's copy of the catalog, in this order.
type CatalogRequest struct {
	// NodeID and UUID name the node that is meant. Another one rejects the request.
	// Empty strings match every node.
	NodeID, UUID string
	// Stamp is that of the caller's topology.
	Stamp TopologyStamp
	// Topology is the encoded topology of Stamp, or nil. The node keeps it if it is After
	// its own, and rejects calls of lower epochs from then on. A node without keys and tenant
	// records also accepts that of another cluster.
	Topology []byte
	// Tenants replace the node's records, unless those are After them. They are ignored
	// unless the node's topology is of the caller's cluster.
	Tenants []TenantRecord
	// From and Limit select the records of the response: the first Limit, at most
	// MaxCatalogPage, whose ids are not below From.
	From  string
	Limit int
}

// CatalogResponse is a storage node's copy of the catalog, after the request's changes
// are durable.
type CatalogResponse struct {
	NodeID, UUID string
	Epoch        uint64        // the highest that the node knows, even without its topology
	Stamp        TopologyStamp // of the node's topology; zero if it has none
	// Topology is the node's encoded topology. It is nil if the request's Stamp is the
	// same or After it.
	Topology []byte
	Tenants  []TenantRecord // in the order of their ids
	Checksum uint64         // of all records
	// Unrecorded names up to 100 keyspaces that have keys on the node, and that none of
	// its records Covers.
	Unrecorded []string
}

// Restoration brings a metadata store up to date.
type Restoration struct {
	Replaces uint64   // the version of the topology in the store
	Topology Topology // with a higher version
	// Tenants replace the stored records that they are After.
	Tenants []TenantRecord
}

// CatalogStats is the result of the comparisons of the metadata store with the storage nodes.
type CatalogStats struct {
	Restorations uint64   // how often this coordinator has brought the store up to date
	Diverged     error    // why changes are rejected, or nil
	Unrecorded   []string // sorted keyspaces that have keys, but no tenant and no recorded deletion
}

// Recovery is what storage nodes know beyond the metadata store.
type Recovery struct {
	Cluster     string
	StoredEpoch uint64 // of the metadata store, before
	Epoch       uint64 // after
	// Needed is false if the metadata store lacks nothing.
	Needed bool
	// Tenants and Deletions count the records that the metadata store lacks.
	Tenants, Deletions int
	// Nodes are the registered nodes after the recovery. Only StorageNode and Unavailable are set.
	Nodes []NodeState
}

func hashOf(text []byte) uint64 {
	sum := sha256.Sum256(text)
	return binary.BigEndian.Uint64(sum[:])
}

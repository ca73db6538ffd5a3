package coord

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/ring"
)

// The catalog is the topology, plus a record of every tenant id that was ever used. The metadata store orders the
// changes of the catalog. Every storage node keeps a copy, from which a store that has lost recent writes is restored.
// Revocations of tokens have the form of such records (see Revocation.Record).

// TenantRecord is the latest state of a tenant id. The record of a deleted tenant
// has only ID, Generation and Deleted. The zero value means that there is no record.
type TenantRecord struct {
	ID string `json:"id"`
	// Generation is the number of earlier tenants with the same id, all of which were deleted.
	Generation        uint64       `json:"generation,omitempty"`
	Deleted           bool         `json:"deleted,omitempty"`
	ReplicationFactor int          `json:"replication_factor,omitempty"`
	Since             uint64       `json:"since,omitempty"`      // The tenant got its replication factor at this epoch.
	CreatedAt         int64        `json:"created_at,omitempty"` // CreatedAt is in Unix seconds.
	UpdatedAt         int64        `json:"updated_at,omitempty"` // UpdatedAt is in Unix seconds.
	Limits            TenantLimits `json:"limits,omitzero"`
	// PartitionBy is fixed for a Generation.
	PartitionBy ring.PartitionRule `json:"partition_by,omitempty"`
	Frozen      bool               `json:"frozen,omitempty"`
	Audit       bool               `json:"audit,omitempty"`
	State       TenantState        `json:"state,omitzero"`
}

// Record returns the tenant's record.
func (t *Tenant) Record() TenantRecord {
	return TenantRecord{
		ID: t.ID, Generation: generationOfKeyspace(t.Keyspace), ReplicationFactor: t.ReplicationFactor, Since: t.Since,
		CreatedAt: t.CreatedAt.Unix(), UpdatedAt: t.UpdatedAt.Unix(), Limits: t.Limits, PartitionBy: t.PartitionBy,
		Frozen: t.Frozen, Audit: t.Audit, State: t.TenantState,
	}
}

// Tenant is the inverse of Tenant.Record, for a record that is not Deleted. The result has no AsOf.
func (r TenantRecord) Tenant() Tenant {
	return Tenant{
		ID: r.ID, Keyspace: TenantKeyspace(r.ID, r.Generation), PartitionBy: r.PartitionBy,
		ReplicationFactor: r.ReplicationFactor, Since: r.Since, Limits: r.Limits, Frozen: r.Frozen, Audit: r.Audit,
		CreatedAt: time.Unix(r.CreatedAt, 0).UTC(), UpdatedAt: time.Unix(r.UpdatedAt, 0).UTC(), TenantState: r.State,
	}
}

// Tentative reports whether the tenant's creation is not committed yet, so that no request may use its partition rule.
// UpdatedAt is then before CreatedAt.
func (r TenantRecord) Tentative() bool { return r.UpdatedAt < r.CreatedAt }

// Conflicts reports whether two records give one keyspace different partition rules. That happens only if the metadata
// store has lost a creation that no majority of the nodes knew, and the tenant was then created again.
// A tentative record does not conflict with a committed one, but precedes it.
func (r TenantRecord) Conflicts(o TenantRecord) bool {
	return r.sharesKeyspace(o) && r.PartitionBy != o.PartitionBy && r.Tentative() == o.Tentative()
}

func (r TenantRecord) sharesKeyspace(o TenantRecord) bool {
	return r.ID == o.ID && r.Generation == o.Generation && !r.Deleted && !o.Deleted
}

// After reports whether r is a later state of the same tenant id than o. Every change of a tenant makes the record
// later, and every record is later than the zero record. Of two records in conflict, neither is later.
func (r TenantRecord) After(o TenantRecord) bool {
	if r.ID == "" || o.ID == "" {
		return r.ID != ""
	}
	if r.Conflicts(o) {
		return false
	}
	if r.sharesKeyspace(o) && r.Tentative() != o.Tentative() {
		return o.Tentative()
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

// Covers reports whether a keyspace belongs to the record's tenant, or to a deleted earlier tenant with the same id.
func (r TenantRecord) Covers(keyspace string) bool {
	return r.ID != "" && generationOfKeyspace(keyspace) <= r.Generation
}

// Deletes reports whether the record proves that the tenant of a keyspace, which has the record's id, was deleted.
func (r TenantRecord) Deletes(keyspace string) bool {
	return generationOfKeyspace(keyspace) < r.Deletions()
}

// Checksum returns a hash of all fields. The checksum of a set of records is the exclusive or of the hashes.
func (r TenantRecord) Checksum() uint64 {
	l := r.Limits
	text := fmt.Appendln(nil, r.ID, r.Generation, r.Deleted,
		r.ReplicationFactor, r.Since, r.CreatedAt, r.UpdatedAt,
		l.OperationsPerSecond, l.BytesPerSecond, l.Concurrency, l.StoredBytes)
	if r.PartitionBy != ring.ByKey { // Defaults are left out, because all releases must arrive at the same hash.
		text = fmt.Appendln(text, r.PartitionBy)
	}
	if r.Frozen || r.Audit {
		text = fmt.Appendln(text, r.Frozen, r.Audit)
	}
	if r.State != (TenantState{}) {
		state, _ := json.Marshal(r.State) // It cannot fail, and leaves out the defaults of later fields too.
		text = append(text, state...)
	}
	return hashOf(text)
}

// TopologyID identifies a topology.
type TopologyID struct {
	Cluster string `json:"cluster"`
	Epoch   uint64 `json:"epoch"`
	Version uint64 `json:"version"`
	Ring    uint64 `json:"ring"` // Ring is a hash of the fields that decide the quorums of keys, and of the stores.
}

// ID returns what identifies t. All topologies of one epoch have the same hash in TopologyID.Ring, unless the
// metadata store has lost recent writes and issued the epoch twice.
func (t *Topology) ID() TopologyID {
	text := fmt.Appendln(nil, t.TenantsEpoch)
	for _, n := range t.RingNodes() {
		text = fmt.Appendln(text, n.ID, n.VirtualNodes, n.Zone)
		text = append(text, n.Group...) // Without groups, the hash is that of cluster version 4.
	}
	if m := t.Current(); m != nil {
		text = fmt.Appendln(text, m.ID, m.AcceptLoss, m.AlsoLost, m.Damaged, m.Discarding)
		if len(m.Groups) > 0 {
			text = fmt.Appendln(text, m.Zones, m.Groups)
		}
		if m.Copied {
			text = fmt.Appendln(text, "copied")
		}
	}
	if t.DrainsPromises() {
		text = fmt.Appendln(text, "draining")
	}
	text = append(text, t.Idempotency.Current.ID...)
	text = append(text, t.Store...)
	return TopologyID{Cluster: t.Cluster, Epoch: t.Epoch, Version: t.Version, Ring: hashOf(text)}
}

// Foreign reports whether two topologies belong to different clusters.
func (s TopologyID) Foreign(o TopologyID) bool {
	return s.Cluster != o.Cluster && s.Cluster != "" && o.Cluster != ""
}

// Conflicts reports whether two topologies of a cluster have different rings at one epoch.
func (s TopologyID) Conflicts(o TopologyID) bool {
	return !s.Foreign(o) && s.Epoch == o.Epoch && s.Ring != o.Ring && s.Version != 0 && o.Version != 0
}

// After reports whether s is a later topology of the same cluster than o, and does not conflict with o.
func (s TopologyID) After(o TopologyID) bool {
	return !s.Foreign(o) && !s.Conflicts(o) &&
		cmp.Or(cmp.Compare(s.Epoch, o.Epoch), cmp.Compare(s.Version, o.Version)) > 0
}

// MaxCatalogPage is the maximum number of tenant records in a request or response.
const MaxCatalogPage = 1000

// CatalogRequest first updates and then reads a storage node's copy of the topology and the tenant records.
// Other calls with a higher epoch make the node adopt only the epoch, without the topology.
type CatalogRequest struct {
	returns[CatalogResponse]
	// NodeID and UUID name the intended node; any other node rejects the request. Empty strings match every node.
	NodeID, UUID string
	// TopologyID identifies the topology that the calling coordinator has.
	TopologyID TopologyID
	// Topology is the encoded topology that TopologyID identifies, or nil. The node keeps a topology that is After the
	// node's topology, and then rejects calls of lower epochs. A node without keys and tenant records also accepts
	// the topology of another cluster.
	Topology []byte
	// Tenants replace the node's records, except where the node's record is later. The node ignores Tenants unless
	// the node's topology belongs to the caller's cluster.
	Tenants []TenantRecord
	// The response has the first Limit records whose ids are not below From. Limit is at most MaxCatalogPage.
	From  string
	Limit int
	// ChangedSince, if not nil, asks for the records that have changed since the node had this checksum.
	// A node that does not remember the checksum ignores ChangedSince.
	ChangedSince *uint64
}

// CatalogResponse is a storage node's copy of the topology and tenant records, after the request's changes are durable.
type CatalogResponse struct {
	NodeID, UUID string
	Epoch        uint64     // Epoch is the highest epoch that the node knows, and may be above TopologyID.Epoch.
	TopologyID   TopologyID // TopologyID identifies the node's topology, and is zero if the node has no topology.
	// Topology is the node's encoded topology, or nil if the request's TopologyID is the same or later.
	Topology []byte
	Tenants  []TenantRecord // Tenants are sorted by id.
	Checksum uint64         // Checksum covers all of the node's tenant records, not only those in Tenants.
	// OnlyChanges means that Tenants has all the records for CatalogRequest.ChangedSince, whatever From and Limit are.
	OnlyChanges bool
	// Unrecorded names up to 100 keyspaces that have keys on the node, but no record of their tenant or its deletion.
	// A node may omit Unrecorded if the request's Limit is 1, or if Tenants is a full page.
	Unrecorded []string
}

// CatalogSummaryRequest asks what identifies the contents of a node's catalog. It never waits for the disk.
type CatalogSummaryRequest struct{ returns[CatalogSummary] }

// CatalogSummary has the fields of a CatalogResponse that show whether a node's catalog has changed.
type CatalogSummary struct {
	UUID       string
	TopologyID TopologyID
	Checksum   uint64
}

// ChangePosition is a position in a metadata store's log of changed tenant records. The zero value is no position.
type ChangePosition struct {
	Number int64
	Nonce  int64 // Nonce is random, because a store that has gone back in time uses a number again.
}

// RecordChanges is what has changed in a metadata store since a ChangePosition.
type RecordChanges struct {
	End ChangePosition // End is the end of the log. It is zero in an empty store, or a dump without a log.
	// Complete is false if the log lacks the given position, or if a record has vanished. Records is then empty.
	Complete bool
	Records  []TenantRecord // Records are sorted by id, and at least as new as End.
}

// Restoration writes a topology and tenant records back to a metadata store that has lost them.
type Restoration struct {
	Replaces uint64   // Replaces is the topology version that the metadata store must still have.
	Topology Topology // Topology has a higher version than Replaces.
	// Tenants replace the store's records that are older or in conflict (see TenantRecord.After and Conflicts).
	Tenants []TenantRecord
}

// CatalogStats is the result of the comparisons of the metadata store with the storage nodes.
type CatalogStats struct {
	Restorations uint64 // Restorations counts this coordinator's repairs of the metadata store from the nodes.
	// Diverged is why the metadata store contradicts the storage nodes, or nil.
	// An error blocks tenant and topology changes.
	Diverged error
	// Fenced is why the metadata store is not the cluster's store, or nil. The store then counts as down.
	Fenced     error
	NotFounded error    // NotFounded names the configured nodes for which the first topology waits, or is nil.
	Unrecorded []string // Unrecorded are the sorted keyspaces that have keys, but no tenant and no recorded deletion.
	Reserved   []string // Reserved are those of ReservedTenantIDs that a tenant has.
}

// Recovery describes what the storage nodes know and the metadata store has lost.
type Recovery struct {
	Cluster     string
	StoredEpoch uint64 // StoredEpoch is the epoch of the metadata store before the recovery.
	Epoch       uint64 // Epoch is the epoch after the recovery.
	// Needed is set if the metadata store lacks something that the storage nodes know, and so needs a recovery.
	Needed bool
	// Tenants and Deletions count the records of existing and of deleted tenants that the metadata store lacks.
	Tenants, Deletions int
	// Nodes are the registered nodes after the recovery. Only StorageNode and Unavailable are set.
	Nodes []NodeState
}

func hashOf(text []byte) uint64 {
	sum := sha256.Sum256(text)
	return binary.BigEndian.Uint64(sum[:])
}

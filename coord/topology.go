package coord

import (
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/pairdb/coordinator/ring"
)

// Topology is one document with the storage nodes and the running and waiting migrations. Each step of a migration
// replaces the whole document, by compare-and-set on Version.
type Topology struct {
	// Cluster is the random id that the cluster gets with the first topology.
	Cluster string `json:"cluster,omitempty"`
	// Store is the random identity of the only metadata store that may order changes. A dump of that store has the
	// same identity. The first topology sets Store, which then changes only with the epoch.
	Store string `json:"store,omitempty"`
	// PageSecret is the random key with which all coordinators seal page tokens. No client may learn it.
	// It is empty before ClusterVersion8, and then never changes.
	PageSecret string `json:"page_secret,omitempty"`
	// Version counts the changes of the document, and is 0 before the first change.
	Version uint64 `json:"version"`
	// Epoch rises when the replicas of any key change or are about to, or when an operator accepts an outdated copy of
	// a disk. Every call on a replica carries the epoch. The epoch also encodes the ClusterVersion.
	Epoch uint64 `json:"epoch"`
	// TenantsEpoch is the last epoch that changed a tenant's replication factor.
	TenantsEpoch uint64 `json:"tenants_epoch,omitempty"`
	// DrainEpoch is the last draining epoch (see DrainsPromises), or 0.
	DrainEpoch uint64 `json:"drain_epoch,omitempty"`
	// PromisesFrom is the epoch at which the last migration began. Multi-key promises from earlier epochs are void:
	// their rounds were decided before, and their keys may have other replicas now.
	PromisesFrom uint64        `json:"promises_from,omitempty"`
	Nodes        []StorageNode `json:"nodes,omitempty"` // Nodes are sorted by id.
	// Gone contains the sorted ids of former members.
	Gone []string `json:"gone,omitempty"`
	// Migrations contains the running, the waiting and the most recently ended migrations, oldest first.
	// At most one migration is in progress.
	Migrations []Migration `json:"migrations,omitempty"`
	// Idempotency names the cluster's idempotency store.
	Idempotency IdempotencyStores `json:"idempotency,omitzero"`
	// Indexes are the secondary indexes, oldest first. They change without the epoch.
	Indexes []Index `json:"indexes,omitempty"`
	// TermFormat is that of all queries and patches. They use only the indexes that have it (see LiveIndexes).
	TermFormat TermFormat `json:"term_format,omitempty"`
	// UniqueChanges are the recent changes of Index.Unique.
	UniqueChanges UniqueChanges `json:"unique_changes,omitempty"`
	// NamedFrom is the first stamp of the calls that name their versions, in a cluster that has had a lower version
	// than ClusterVersion8 (see NamesVersions).
	NamedFrom Stamp `json:"named_from,omitempty"`
}

// encodedTopology is the stored form of a Topology. Format is the cluster version of the topology's epoch.
type encodedTopology struct {
	Format ClusterVersion `json:"format"`
	Topology
}

// Encode returns the form in which metadata and storage nodes keep t.
func (t Topology) Encode() ([]byte, error) {
	b, err := json.Marshal(encodedTopology{t.ClusterVersion(), t})
	if err != nil {
		return nil, fmt.Errorf("encode topology: %w", err)
	}
	return b, nil
}

// DecodeTopology decodes a topology. Fields of newer cluster versions are dropped, so callers must check the epoch.
// An error wraps ErrClusterVersion or ErrCorrupt.
func DecodeTopology(b []byte) (Topology, error) {
	var e encodedTopology
	err := json.Unmarshal(b, &e) // Unmarshal decodes the other fields despite a type mismatch.
	switch stated := e.Format == e.ClusterVersion(); {
	case err != nil && stated && e.Format > NewestClusterVersion:
		return Topology{}, fmt.Errorf("decode topology: %w", SupportedVersions().CheckEpoch(e.Epoch))
	case err != nil:
		return Topology{}, fmt.Errorf("decode topology: %w: %w", ErrCorrupt, err)
	case !stated:
		return Topology{}, fmt.Errorf("decode topology: %w: format %d at epoch %d", ErrCorrupt, e.Format, e.Epoch)
	}
	return e.Topology, nil
}

// Ring returns the ring of the current members. During a migration, Ring returns the ring before the migration.
func (t *Topology) Ring() (*ring.Ring, error) { return ring.New(t.RingNodes()) }

// RingNodes returns a new slice with all that Ring depends on, sorted by id.
func (t *Topology) RingNodes() []ring.Node {
	nodes := make([]ring.Node, 0, len(t.Nodes))
	for i := range t.Nodes {
		if n := &t.Nodes[i]; isMember(n) {
			nodes = append(nodes, n.OnRing())
		}
	}
	return nodes
}

// NextRing returns the ring after the migration in progress, or nil if no migration is changing the ring.
func (t *Topology) NextRing() (*ring.Ring, error) {
	m := t.Current()
	if m == nil || m.Kind == MigrationResize || m.Kind == MigrationReplace {
		return nil, nil
	}

	nodes := slices.DeleteFunc(t.RingNodes(), func(n ring.Node) bool { return n.ID == m.Node })
	switch m.Kind {
	case MigrationAdd:
		if joining := t.Node(m.Node); joining != nil {
			nodes = append(nodes, joining.OnRing())
		}
	case MigrationZones:
		for i := range nodes {
			nodes[i].Zone = m.Zones[nodes[i].ID]
			nodes[i].Group = m.Groups[nodes[i].ID]
		}
	}
	return ring.New(nodes)
}

// CountsByNextRing reports whether a key counts for its tenant's size on the replicas that it has after the migration
// in progress, instead of the present ones. That is so if all the present ones may be lost, and report nothing.
func (t *Topology) CountsByNextRing() bool {
	m := t.Current()
	return m != nil && m.Kind == MigrationRemove && m.AcceptLoss
}

func isMember(n *StorageNode) bool { return n.Status != NodeInactive }

// Current returns the migration in progress, or nil.
func (t *Topology) Current() *Migration {
	for i := range t.Migrations {
		if t.Migrations[i].Status == MigrationInProgress {
			return &t.Migrations[i]
		}
	}
	return nil
}

// DrainsPromises reports whether the epoch is a draining one, in which no transaction may make a multi-key promise.
// Such an epoch precedes each migration, which begins once the earlier promises have ended.
func (t *Topology) DrainsPromises() bool { return t.DrainEpoch != 0 && t.DrainEpoch == t.Epoch }

// Migration returns the migration with an id, or nil.
func (t *Topology) Migration(id string) *Migration {
	for i := range t.Migrations {
		if t.Migrations[i].ID == id {
			return &t.Migrations[i]
		}
	}
	return nil
}

// Rebuilding reports whether a replacement of all or part of a node's disk is waiting or in progress.
func (t *Topology) Rebuilding(id string) bool {
	return slices.ContainsFunc(t.Migrations, func(m Migration) bool {
		unfinished := m.Status == MigrationPending || m.Status == MigrationInProgress
		return unfinished && ((m.Kind == MigrationReplace && m.Node == id) || m.Damaged[id] != nil)
	})
}

// WaitingReplacement returns the migration that would give a node an empty disk, but has not begun, or nil.
// The node's registered disk keeps its vote meanwhile.
func (t *Topology) WaitingReplacement(id string) *Migration {
	for i := range t.Migrations {
		m := &t.Migrations[i]
		if m.Status != MigrationPending || m.Kind != MigrationReplace || m.Node != id || m.Older != 0 {
			continue
		}
		if current := t.Current(); current == nil || !slices.Contains(current.AlsoLost, id) {
			return m
		}
	}
	return nil
}

// Node returns the registered node with an id, or nil.
func (t *Topology) Node(id string) *StorageNode {
	at := slices.IndexFunc(t.Nodes, func(n StorageNode) bool { return n.ID == id })
	if at < 0 {
		return nil
	}
	return &t.Nodes[at]
}

// Known reports whether a node with this id is registered, or was a member before.
func (t *Topology) Known(id string) bool {
	_, gone := slices.BinarySearch(t.Gone, id)
	return gone || t.Node(id) != nil
}

// Members returns the number of nodes in Ring.
func (t *Topology) Members() (n int) {
	for i := range t.Nodes {
		if isMember(&t.Nodes[i]) {
			n++
		}
	}
	return n
}

// NodeStatus is a storage node's membership, regardless of whether the node can be reached.
type NodeStatus string

// An active node holds ranges, an inactive node is joining, and a draining node is leaving.
const (
	NodeActive   NodeStatus = "active"
	NodeInactive NodeStatus = "inactive"
	NodeDraining NodeStatus = "draining"
)

// CheckZone returns an error unless s is empty or the name of a zone: up to MaxIDBytes
// without spaces and control characters.
func CheckZone(s string) error {
	if len(s) > MaxIDBytes ||
		strings.ContainsFunc(s, func(r rune) bool {
			return unicode.IsControl(r) || unicode.IsSpace(r) || r == unicode.ReplacementChar
		}) {
		return fmt.Errorf("want a name of up to %d bytes without spaces and control characters", MaxIDBytes)
	}
	return nil
}

// StorageNode is a registered storage node.
type StorageNode struct {
	ID string `json:"id"`
	// UUID identifies the data directory, and is empty before the first contact.
	UUID         string     `json:"uuid,omitempty"`
	Host         string     `json:"host"`
	Port         int        `json:"port"`
	VirtualNodes int        `json:"virtual_nodes"`
	Status       NodeStatus `json:"status"`
	// Zone is where the node runs. Nodes in a zone may fail together.
	Zone string `json:"zone,omitempty"`
	// PlacedZone is the zone by which replicas are placed. PlacedZone follows Zone only when an operator applies
	// the zones, because a new placement moves data.
	PlacedZone string `json:"placed_zone,omitempty"`
	// Group, such as "group-1", names the tokens that the node shares with up to two others (see package ring). Either
	// all members have a group, or none has. Only a MigrationZones changes the group of a member.
	Group string `json:"group,omitempty"`
	// Joined is the topology version at which the node last became a member, or 0.
	Joined uint64 `json:"joined,omitempty"`
	// CleanupEpoch is the epoch since which the node may hold keys of ranges that have moved away, or 0.
	// The node receives no new range until the leftover keys are dropped.
	CleanupEpoch uint64 `json:"cleanup_epoch,omitempty"`
	// CleanupKeyspace is the only keyspace with such keys, or empty if any keyspace may have some.
	CleanupKeyspace string `json:"cleanup_keyspace,omitempty"`
	// Generation is the highest known counter of the node's disk (see Header.Generation). A disk with a lower
	// counter is an outdated copy, and does not count for quorums.
	Generation uint64 `json:"generation,omitempty"`
	// Synced passes Heartbeat.Synced from the former connection to a new connection, when a node's address changes.
	Synced uint64 `json:"-"`
}

// OnRing returns the fields that place the node's replicas.
func (n StorageNode) OnRing() ring.Node {
	return ring.Node{ID: n.ID, VirtualNodes: n.VirtualNodes, Zone: n.PlacedZone, Group: n.Group}
}

// Address returns HOST:PORT.
func (n StorageNode) Address() string { return net.JoinHostPort(n.Host, strconv.Itoa(n.Port)) }

// EmbeddedHost is the placeholder that a storage node inside a coordinator's process registers as its Host.
const EmbeddedHost = "embedded"

// CanonicalHost returns the name by which nodes are known to share a host. It resolves no names, but the usual names
// of the local host all yield "localhost". Other loopback addresses stay apart, because they stand for hosts in trials.
func (n StorageNode) CanonicalHost() string {
	switch host := strings.ToLower(strings.TrimSuffix(n.Host, ".")); host {
	case EmbeddedHost, "127.0.0.1", "::1":
		return "localhost"
	default:
		return host
	}
}

// Founding reports whether a new cluster has yet to identify a member's disk, or to name the store that decides.
func (t *Topology) Founding() bool {
	unidentified := func(n StorageNode) bool { return isMember(&n) && n.UUID == "" }
	unnamed := t.Idempotency.Current.ID == "" && !t.NodesDecide()
	return t.Version > 0 && (unnamed || slices.ContainsFunc(t.Nodes, unidentified))
}

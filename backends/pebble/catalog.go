package pebble

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

const (
	maxTopologyBytes = 4 << 20
	maxUnrecorded    = 100
)

// catalog is the in-memory copy of the node's stored topology and tenant records. It changes only in the committer's
// critical section, where it may therefore be read without the lock.
type catalog struct {
	mu       sync.Mutex
	topology storedTopology
	tenants  []coord.TenantRecord // tenants is sorted by ID.
	checksum uint64
	history  catalogHistory
}

// storedTopology leaves the topology encoded, so that fields which this release does not know are kept.
type storedTopology struct {
	ID      coord.TopologyID `json:"stamp"`
	Encoded []byte           `json:"encoded"`
}

func (c *catalog) load(db *pebble.DB, _ *writer) error {
	text, err := layout.Get(db, []byte(layout.CatalogKey))
	if err == nil && text != nil {
		err = json.Unmarshal(text, &c.topology)
	}
	if err != nil {
		return fmt.Errorf("read topology: %w", err)
	}
	return layout.Each(db, layout.Tenant, func(id, value []byte) error {
		var r coord.TenantRecord
		if err := json.Unmarshal(value, &r); err != nil {
			return fmt.Errorf("read tenant %q: %w: %w", id, coord.ErrCorrupt, err)
		}
		c.put(r)
		return nil
	})
}

func (c *catalog) save(w *writer) {
	w.PutJSON([]byte(layout.CatalogKey), c.topology)
	for _, r := range c.tenants {
		putTenant(w, r)
	}
}

func putTenant(w *writer, r coord.TenantRecord) { w.PutJSON(append([]byte{layout.Tenant}, r.ID...), r) }

// encodedTopology returns the stored topology, which is empty until the node has joined a cluster.
func (c *catalog) encodedTopology() []byte { return c.storedTopology().Encoded }

func (c *catalog) storedTopology() storedTopology {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.topology
}

// replicationFactor returns the factor of a keyspace's tenant, or 0 if the node has no record of that tenant.
func (c *catalog) replicationFactor(keyspace string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, _ := c.find(coord.TenantOfKeyspace(keyspace))
	if r.ID == "" || r.Deleted || r.Tenant().Keyspace != keyspace {
		return 0
	}
	return r.ReplicationFactor
}

// find returns a tenant's record, or the zero record, and the index in c.tenants at which the record belongs.
func (c *catalog) find(id string) (r coord.TenantRecord, at int) {
	at, found := slices.BinarySearchFunc(c.tenants, id, func(r coord.TenantRecord, id string) int {
		return strings.Compare(r.ID, id)
	})
	if found {
		r = c.tenants[at]
	}
	return r, at
}

// deleted reports whether the deletion of a keyspace's tenant is recorded.
func (c *catalog) deleted(_ *writer, keyspace string) bool {
	r, _ := c.find(coord.TenantOfKeyspace(keyspace))
	return r.Deletes(keyspace)
}

func (c *catalog) put(r coord.TenantRecord) {
	c.checksum ^= r.Checksum()
	if old, at := c.find(r.ID); old.ID == "" {
		c.tenants = slices.Insert(c.tenants, at, r)
	} else {
		c.checksum ^= old.Checksum()
		c.tenants[at] = r
	}
}

// Catalog serves a coord.CatalogRequest. It stores what is new in the request, and then reads the node's catalog.
func (n *Node) Catalog(ctx context.Context, req coord.CatalogRequest) (coord.CatalogResponse, error) {
	self, err := n.Describe(ctx)
	if err == nil {
		err = checkCatalogRequest(&req, &self)
	}
	if err == nil {
		err = n.offerCatalog(ctx, &req)
	}
	if err != nil {
		return coord.CatalogResponse{}, fmt.Errorf("catalog: %w", err)
	}

	resp := n.catalog.read(&req, n.records.count.Load())
	resp.NodeID = self.ID
	resp.UUID = self.UUID
	resp.Epoch = n.epoch.current.Load()

	// The search for keys without a tenant record takes long with many tenants. So it is left out of the lookup of
	// one tenant, and of all pages but the last.
	lastPage := req.Limit > 1 && len(resp.Tenants) < req.Limit
	if req.Limit == 0 || lastPage {
		resp.Unrecorded = n.catalog.unrecorded(n.tree.LiveKeyspaces())
	}
	return resp, nil
}

// offerCatalog makes the committer merge the topology and the tenant records of a request, if there are any.
func (n *Node) offerCatalog(ctx context.Context, req *coord.CatalogRequest) error {
	if len(req.Topology) == 0 && len(req.Tenants) == 0 {
		return nil
	}
	// The task gets copies, because it may still run after ctx has ended the call.
	topology := storedTopology{ID: req.TopologyID, Encoded: bytes.Clone(req.Topology)}
	tenants := slices.Clone(req.Tenants)
	merge := func(w *writer) error { return n.mergeCatalog(w, topology, tenants) }
	return n.tasks.run(ctx, 0, func(cs *criticalSection) error { return cs.commit(refresh, merge) })
}

// read returns the topology and the tenant records that req asks for. The node has the given number of keys.
func (c *catalog) read(req *coord.CatalogRequest, keys int64) coord.CatalogResponse {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, from := c.find(req.From)
	resp := coord.CatalogResponse{
		TopologyID: c.topology.ID, Checksum: c.checksum,
		Tenants: slices.Clone(c.tenants[from:min(from+req.Limit, len(c.tenants))]),
	}
	if req.ChangedSince != nil {
		if changed, known := c.changedSince(*req.ChangedSince); known {
			resp.Tenants = changed
			resp.OnlyChanges = true
		}
	}

	if resp.TopologyID.Foreign(req.TopologyID) && c.vacant(keys) {
		resp.TopologyID = coord.TopologyID{} // A node without data is free to join the caller's cluster.
	}
	callerUpToDate := req.TopologyID == resp.TopologyID || req.TopologyID.After(resp.TopologyID)
	if !callerUpToDate {
		resp.Topology = bytes.Clone(c.topology.Encoded)
	}
	return resp
}

// summary identifies the catalog on the disk with a UUID.
func (c *catalog) summary(uuid string) coord.CatalogSummary {
	c.mu.Lock()
	defer c.mu.Unlock()
	return coord.CatalogSummary{UUID: uuid, TopologyID: c.topology.ID, Checksum: c.checksum}
}

// unrecorded returns at most maxUnrecorded of the keyspaces that no tenant record covers.
func (c *catalog) unrecorded(keyspaces []string) (found []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, keyspace := range keyspaces {
		if r, _ := c.find(coord.TenantOfKeyspace(keyspace)); !r.Covers(keyspace) && len(found) < maxUnrecorded {
			found = append(found, keyspace)
		}
	}
	return found
}

func checkCatalogRequest(req *coord.CatalogRequest, self *coord.NodeDescription) error {
	var problem string
	switch {
	case cmp.Or(req.NodeID, self.ID) != self.ID, cmp.Or(req.UUID, self.UUID) != self.UUID:
		problem = fmt.Sprintf("this is node %q with data directory %s, not node %q with %s",
			self.ID, self.UUID, req.NodeID, cmp.Or(req.UUID, "any"))
	case len(req.Topology) > maxTopologyBytes:
		problem = fmt.Sprintf("the topology has %d bytes, want at most %d", len(req.Topology), maxTopologyBytes)
	case req.Limit < 0, max(req.Limit, len(req.Tenants)) > coord.MaxCatalogPage:
		problem = fmt.Sprintf("%d tenants are sent and %d requested, want 0 to %d",
			len(req.Tenants), req.Limit, coord.MaxCatalogPage)
	case slices.ContainsFunc(req.Tenants, func(r coord.TenantRecord) bool {
		return r.ID == "" || len(r.ID) > coord.MaxTenantBytes
	}):
		problem = fmt.Sprintf("want tenant ids of 1 to %d bytes", coord.MaxTenantBytes)
	default:
		return nil
	}
	return fmt.Errorf("%w: %s", coord.ErrReplicaRejected, problem)
}

// mergeCatalog stores the offered topology and tenant records where they are newer than the node's own.
func (n *Node) mergeCatalog(w *writer, offered storedTopology, tenants []coord.TenantRecord) error {
	c := n.catalog
	w.Sync = true // A metadata store that has lost writes is restored from this copy.

	topology := c.topology
	if c.accepts(w, offered, n.records.count.Load()) {
		topology = offered
		w.PutJSON([]byte(layout.CatalogKey), topology)
	}

	// Another cluster's records say nothing about the tenants here, even if the ids are the same.
	sameCluster := topology.ID.Cluster == offered.ID.Cluster
	updates := map[string]coord.TenantRecord{}
	for _, r := range tenants {
		stored, _ := c.find(r.ID)
		outdated := stored.After(r) || updates[r.ID].After(r) // A request may have several records of one id.
		if sameCluster && r != stored && !outdated {
			updates[r.ID] = r
			putTenant(w, r)
		}
	}
	if w.Empty() {
		return w.Err // Nothing is new, unless the encoding has failed.
	}

	// The topology's epoch is stored in the same commit.
	if err := n.epoch.adopt(w, topology.ID.Epoch); err != nil {
		return err
	}
	if topology.ID != c.topology.ID {
		n.secondary.follow(w, topology.Encoded)
	}
	newRing := topology.ID.Epoch != c.topology.ID.Epoch || topology.ID.Cluster != c.topology.ID.Cluster
	w.whenDurable(func() { c.publish(topology, updates) })
	w.whenDurable(func() { n.multiKey.followCatalog(w, newRing) })
	if newRing {
		w.whenDurable(n.tree.noteRing)
	}
	return nil
}

// publish shows readers a topology and tenant records that are durable.
func (c *catalog) publish(topology storedTopology, updates map[string]coord.TenantRecord) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.topology = topology
	for _, r := range updates {
		c.history.add(r.ID, c.checksum)
		c.put(r)
	}
}

// accepts reports whether a topology replaces that of a node with the given number of keys.
func (c *catalog) accepts(_ *writer, offered storedTopology, keys int64) bool {
	if len(offered.Encoded) == 0 {
		return false
	}
	takeover := offered.ID.Foreign(c.topology.ID) && c.vacant(keys)
	return takeover || offered.ID.After(c.topology.ID)
}

// vacant reports whether the node has neither tenants nor keys, so that another cluster may take over the node.
// The caller must be in the critical section, or hold c.mu.
func (c *catalog) vacant(keys int64) bool { return len(c.tenants) == 0 && keys == 0 }

// cluster returns the id of the cluster that the node belongs to, or "".
func (c *catalog) cluster(keys int64) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.vacant(keys) {
		return ""
	}
	return c.topology.ID.Cluster
}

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

	"github.com/pairdb/coordinator/coord"
)

const (
	maxTopologyBytes = 4 << 20
	maxUnrecorded    = 100
)

// catalog is the node's copy of the cluster's catalog, as it is on the disk. Only the
// committer changes it.
type catalog struct {
	mu       sync.Mutex
	topology storedTopology
	tenants  []coord.TenantRecord // sorted by id
	checksum uint64
}

// storedTopology leaves the topology encoded, because only coordinators need to understand it.
type storedTopology struct {
	Stamp   coord.TopologyStamp `json:"stamp"`
	Encoded []byte              `json:"encoded"`
}

func (c *catalog) load(n *Node) error {
	text, err := n.get([]byte(catalogKey))
	if err == nil && text != nil {
		err = json.Unmarshal(text, &c.topology)
	}
	if err != nil {
		return fmt.Errorf("read topology: %w", err)
	}
	it, err := n.db.NewIter(&pebble.IterOptions{LowerBound: []byte{nsTenant}, UpperBound: []byte{nsTenant + 1}})
	if err != nil {
		return fmt.Errorf("read tenants: %w", explain(err))
	}
	defer it.Close()
	for it.First(); it.Valid(); it.Next() {
		var r coord.TenantRecord
		if err := json.Unmarshal(it.Value(), &r); err != nil {
			return fmt.Errorf("read tenant %q: %w: %w", it.Key()[1:], coord.ErrCorrupt, err)
		}
		c.put(r)
	}
	if err := it.Error(); err != nil {
		return fmt.Errorf("read tenants: %w", explain(err))
	}
	return nil
}

// find returns the record of an id, or the zero record, and its place in the order.
func (c *catalog) find(id string) (r coord.TenantRecord, at int) {
	at, found := slices.BinarySearchFunc(c.tenants, id, func(r coord.TenantRecord, id string) int { return strings.Compare(r.ID, id) })
	if found {
		r = c.tenants[at]
	}
	return r, at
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

// Catalog implements coord.Replica.
func (n *Node) Catalog(ctx context.Context, req coord.CatalogRequest) (coord.CatalogResponse, error) {
	who, err := n.Describe(ctx)
	if err == nil {
		err = checkCatalogRequest(&req, &who)
	}
	if err == nil && len(req.Topology)+len(req.Tenants) > 0 {
		stamp, encoded, tenants := req.Stamp, bytes.Clone(req.Topology), slices.Clone(req.Tenants)
		err = n.run(ctx, 0, func() error { return n.mergeCatalog(storedTopology{stamp, encoded}, tenants) })
	}
	if err != nil {
		return coord.CatalogResponse{}, fmt.Errorf("catalog: %w", err)
	}
	keyspaces, c := n.tree.liveKeyspaces(), &n.catalog
	c.mu.Lock()
	defer c.mu.Unlock()
	_, from := c.find(req.From)
	resp := coord.CatalogResponse{
		NodeID: who.ID, UUID: who.UUID, Epoch: n.epoch.current.Load(), Stamp: c.topology.Stamp, Checksum: c.checksum,
		Tenants: slices.Clone(c.tenants[from:min(from+req.Limit, len(c.tenants))]),
	}
	if resp.Stamp.Foreign(req.Stamp) && n.vacant() {
		resp.Stamp = coord.TopologyStamp{}
	}
	if resp.Stamp != req.Stamp && !req.Stamp.After(resp.Stamp) {
		resp.Topology = bytes.Clone(c.topology.Encoded)
	}
	for _, keyspace := range keyspaces {
		if r, _ := c.find(coord.TenantOfKeyspace(keyspace)); !r.Covers(keyspace) && len(resp.Unrecorded) < maxUnrecorded {
			resp.Unrecorded = append(resp.Unrecorded, keyspace)
		}
	}
	return resp, nil
}

func checkCatalogRequest(req *coord.CatalogRequest, who *coord.NodeDescription) error {
	var problem string
	switch {
	case cmp.Or(req.NodeID, who.ID) != who.ID, cmp.Or(req.UUID, who.UUID) != who.UUID:
		problem = fmt.Sprintf("this is node %q with data directory %s, not node %q with %s", who.ID, who.UUID, req.NodeID, cmp.Or(req.UUID, "any"))
	case len(req.Topology) > maxTopologyBytes:
		problem = fmt.Sprintf("the topology has %d bytes, want at most %d", len(req.Topology), maxTopologyBytes)
	case req.Limit < 0, max(req.Limit, len(req.Tenants)) > coord.MaxCatalogPage:
		problem = fmt.Sprintf("%d tenants are sent and %d requested, want 0 to %d", len(req.Tenants), req.Limit, coord.MaxCatalogPage)
	case slices.ContainsFunc(req.Tenants, func(r coord.TenantRecord) bool { return r.ID == "" || len(r.ID) > coord.MaxTenantBytes }):
		problem = fmt.Sprintf("want tenant ids of 1 to %d bytes", coord.MaxTenantBytes)
	default:
		return nil
	}
	return fmt.Errorf("%w: %s", coord.ErrReplicaRejected, problem)
}

// mergeCatalog stores what is new to the node, in one commit. Only the committer calls it.
func (n *Node) mergeCatalog(offered storedTopology, tenants []coord.TenantRecord) error {
	// Raising the generation changes the topology. If storing that counted as a change of
	// the disk, the generation of an idle node would rise for ever.
	defer n.generation.changed.Store(n.generation.changed.Load())
	c, b := &n.catalog, n.newBatch()
	defer b.Close()
	b.sync = true
	topology := c.topology
	if len(offered.Encoded) > 0 && (offered.Stamp.After(topology.Stamp) || offered.Stamp.Foreign(topology.Stamp) && n.vacant()) {
		topology = offered
		b.setJSON([]byte(catalogKey), topology)
	}
	news := map[string]coord.TenantRecord{}
	for _, r := range tenants {
		held, _ := c.find(r.ID)
		if topology.Stamp.Cluster == offered.Stamp.Cluster && held != r && !held.After(r) && !news[r.ID].After(r) {
			news[r.ID] = r
			b.setJSON(append([]byte{nsTenant}, r.ID...), r)
		}
	}
	if b.Empty() {
		return b.err
	}
	if err := n.adopt(topology.Stamp.Epoch, b); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.topology = topology
	for _, r := range news {
		c.put(r)
	}
	return nil
}

// vacant reports whether nothing depends on the node's cluster, so that another one may claim
// it. The caller is the committer, or holds the lock of the catalog.
func (n *Node) vacant() bool { return len(n.catalog.tenants) == 0 && n.keys.Load() == 0 }

// cluster returns the id of the cluster that the node belongs to, or "".
func (n *Node) cluster() string {
	n.catalog.mu.Lock()
	defer n.catalog.mu.Unlock()
	if n.vacant() {
		return ""
	}
	return n.catalog.topology.Stamp.Cluster
}

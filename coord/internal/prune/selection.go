package prune

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/ring"
)

// selection returns the request that selects what the node must drop of a keyspace.
func (w *walk) selection(ctx context.Context, keyspace string) (coord.PruneRequest, error) {
	req := coord.PruneRequest{Keyspace: keyspace}
	if w.purged != "" {
		req.Deleted = keyspace == w.purged
		return req, nil
	}
	if keyspace == "" {
		return req, nil // The node has not named its first keyspace yet.
	}

	tenant, err := w.job.cluster.Tenants.OfKeyspace(ctx, w.view, keyspace)
	switch {
	case err != nil:
		return req, err
	case tenant == nil:
		req.Deleted = true
	case tenant.Unrecorded:
		// The replication factor is unknown, so this node may be a replica of any key.
	default:
		req.Spans = w.owners.unowned(w.peer, tenant.ReplicationFactor)
		req.Since = tenant.Since
	}
	return req, nil
}

// announceDeletion gives the node the record of a tenant's deletion, which only a majority is sure to have.
func (w *walk) announceDeletion(ctx context.Context, keyspace string) error {
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	record, err := w.job.cluster.Catalog().Reader().Record(ctx, keyspace)
	if err != nil {
		return err
	}
	if !record.Deletes(keyspace) {
		return fmt.Errorf("the deletion of keyspace %q is not recorded", keyspace)
	}

	_, err = cluster.Ask(ctx, w.view, w.peer, coord.CatalogRequest{
		NodeID: w.peer.Node.ID, UUID: w.peer.Node.UUID, TopologyID: w.owners.topologyID,
		Tenants: []coord.TenantRecord{record}, From: record.ID, Limit: 1,
	})
	return err
}

// ownership tells which tokens the nodes of one topology do not own. It computes each result once for all tenants.
// ownership is safe for concurrent use.
type ownership struct {
	view       *cluster.View
	topologyID coord.TopologyID

	mu     sync.Mutex
	ranges map[int][]cluster.ReplicaRange // ranges is indexed by the replication factor.
	spans  map[replica][]ring.Span
}

// replica is a node in its role for the tenants with one replication factor.
type replica struct {
	peer   *cluster.Peer
	factor int
}

func newOwnership(v *cluster.View) *ownership {
	return &ownership{
		view: v, topologyID: v.Topology.ID(),
		ranges: map[int][]cluster.ReplicaRange{}, spans: map[replica][]ring.Span{},
	}
}

// unowned returns the sorted spans of which a node is no replica. The caller must not change them.
func (o *ownership) unowned(p *cluster.Peer, factor int) []ring.Span {
	if !slices.Contains(o.view.Members, p) {
		return []ring.Span{ring.Everything()} // The node is about to join.
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	spans, known := o.spans[replica{p, factor}]
	if known {
		return spans
	}

	if o.ranges[factor] == nil {
		o.ranges[factor] = o.view.ReplicaRanges(ring.Everything(), factor)
	}
	for _, r := range o.ranges[factor] {
		if slices.Contains(r.Replicas, p) {
			continue
		}
		if last := len(spans) - 1; last >= 0 && spans[last].Last+1 == r.First {
			spans[last].Last = r.Last // Joining neighbours keeps a request from growing with the cluster.
		} else {
			spans = append(spans, r.Span)
		}
	}
	o.spans[replica{p, factor}] = spans
	return spans
}

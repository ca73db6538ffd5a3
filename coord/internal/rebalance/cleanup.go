package rebalance

import (
	"context"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/ring"
)

// cleanUpNext removes from one node the keys that have moved away, if CleanupDelay has passed since the last
// migration. The result reports whether there was such a node.
func (r *Rebalancer) cleanUpNext(ctx context.Context, v *cluster.View) (bool, error) {
	if r.now().Sub(topology.SettledSince(&v.Topology)) < r.options.CleanupDelay {
		return false, nil
	}
	for _, n := range v.Topology.Nodes {
		if n.CleanupEpoch == 0 || n.Status == coord.NodeInactive ||
			v.Peers[n.ID].Unavailable() != nil || v.Peers[n.ID].Lagging() {
			continue
		}
		return true, r.cleanUp(ctx, v, n.ID)
	}
	return false, nil
}

// cleanUp removes from a node the keys that belong to other nodes, and runs only between topology changes.
// No key comes back, because calls of the current epoch go only to a key's replicas, and the node rejects
// older epochs.
func (r *Rebalancer) cleanUp(ctx context.Context, v *cluster.View, id string) error {
	p := v.Peers[id]
	if err := p.Unavailable(); err != nil {
		return err
	}
	req := coord.ScanRequest{Epoch: v.Topology.Epoch, Span: ring.Everything(), Limit: cluster.DropPage}
	for more := true; more; more = req.After != nil {
		responses, err := cluster.ScanAll(ctx, []*cluster.Peer{p}, cluster.AtLeast(1), req)
		if err != nil {
			return err
		}
		page := responses[0].Page
		var drops []coord.ScanItem
		for _, item := range page.Items {
			tenant, err := r.cluster.Tenants.OfKeyspace(ctx, v, item.Position.Keyspace)
			if err != nil {
				return err
			}
			var where cluster.Placement
			if tenant != nil {
				v.Place(&where, tenant.Keyspace, item.Position.Token, tenant.ReplicationFactor)
			}
			if tenant == nil || (!tenant.Unrecorded && !slices.Contains(where.Peers(), p)) {
				drops = append(drops, item)
			}
		}
		if err := v.DropAll(ctx, p, drops); err != nil {
			return err
		}
		req.After = page.Next
	}
	// A disk snapshot would still have the removed keys. Raising the disk's counter exposes a node started on one.
	if err := r.cluster.RaiseGenerations(ctx, []*cluster.Peer{p}); err != nil {
		return err
	}
	return change(ctx, r.cluster, func(t *coord.Topology) (coord.Topology, error) {
		return topology.WithCleaned(t, id, v.Topology.Epoch)
	})
}

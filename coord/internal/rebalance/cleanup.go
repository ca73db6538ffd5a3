package rebalance

import (
	"context"
	"errors"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// cleanUpNext removes the keys that have moved away from the nodes that respond, if CleanupDelay has passed since the
// last migration. The result reports whether there was such a node.
func (r *Rebalancer) cleanUpNext(ctx context.Context, v *cluster.View) (bool, error) {
	if r.now().Sub(topology.SettledSince(&v.Topology)) < r.options.CleanupDelay {
		return false, nil
	}
	var ids []string
	for _, n := range v.Topology.Nodes {
		p := v.Peers[n.ID]
		if n.CleanupEpoch != 0 && n.Status != coord.NodeInactive && p.Unavailable() == nil && !p.Lagging() {
			ids = append(ids, n.ID)
		}
	}
	if len(ids) == 0 {
		return false, nil
	}
	return true, errors.Join(r.cleanUp(ctx, v, ids)...)
}

// cleanUp removes from nodes the keys that belong to other nodes, and records that in the topology.
// It runs only between topology changes. The result has each node's error, or nil.
func (r *Rebalancer) cleanUp(ctx context.Context, v *cluster.View, ids []string) []error {
	peers := make([]*cluster.Peer, len(ids))
	for i, id := range ids {
		peers[i] = v.Peers[id]
	}

	errs := r.cleanup.CleanUp(ctx, v, peers)
	for i, id := range ids {
		if errs[i] == nil {
			errs[i] = change(ctx, r.cluster, func(t *coord.Topology) (coord.Topology, error) {
				return topology.WithCleaned(t, id, v.Topology.Epoch)
			})
		}
	}
	return errs
}

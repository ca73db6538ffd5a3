package horizon

import (
	"cmp"
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/ring"
)

// quorums judges the peers that have stored one horizon at the epoch of one view.
type quorums struct {
	view    *cluster.View
	tenants *cluster.Tenants
	peers   []*cluster.Peer
	known   map[[2]int]bool // known has earlier results, by the replication factors before and after the migration.
}

// suffice reports whether the peers are a majority of every replica set of a keyspace, in both rings.
func (q *quorums) suffice(ctx context.Context, keyspace string) bool {
	if len(q.peers) == len(q.view.Peers) {
		return true
	}
	tenant, err := q.tenants.OfKeyspace(ctx, q.view, keyspace)
	if err != nil || tenant == nil || tenant.Unrecorded {
		return false // The replication factor is unknown.
	}
	factors := [2]int{tenant.ReplicationFactor, tenant.ReplicationFactor}
	if m := q.view.Migration; m != nil && m.Kind == coord.MigrationResize && m.Keyspace == keyspace {
		factors[1] = m.To
	}
	if _, ok := q.known[factors]; !ok {
		q.known[factors] = q.majorities(keyspace, factors[0], factors[1])
	}
	return q.known[factors]
}

func (q *quorums) majorities(keyspace string, rf, nextRF int) bool {
	v := q.view
	var replicas cluster.Placement
	for _, r := range ring.Ranges(v.Ring, rf, cmp.Or(v.Next, v.Ring), nextRF) {
		v.Place(&replicas, keyspace, r.First, rf)
		if !replicas.IsMajority(q.peers) || !replicas.IsNextMajority(q.peers) {
			return false
		}
	}
	return true
}

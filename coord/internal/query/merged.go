package query

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// A merged page needs no reading. A majority sends its entries or names, and package moment makes the result show one
// moment. These files have it: page, result, entries, scan, opaque_keys, reads, probe, ranking, groups, measures, runs,
// summary and misfits. A page is merged before coord.ClusterVersion9, whose nodes make no reports. So is a listing
// while the nodes are building the index in which they find their locks.
//
// Its invariant: a node shows every term of the version that it holds, by an entry, or else calls the key opaque. What
// some nodes show is trusted only if a majority has that version, and is otherwise read at quorum.

// walk returns the outcome of a plan, which is nil for a walk of names, and may probe some others.
func (q *query) walk(
	ctx context.Context, v *cluster.View, tenant *coord.Tenant, plan *plan, reserve []*plan, hasty bool,
) (*outcome, error) {
	if v.Topology.ClusterVersion() >= coord.ClusterVersion9 && !q.merges {
		o, err := q.read(ctx, v, tenant, plan, reserve)
		q.merges = q.listing && lacksIndex(err)
		if !q.merges {
			return o, err
		}
	}

	var p *page
	var err error
	if plan == nil {
		p, err = q.mergeNames(ctx, v, tenant, reserve)
	} else {
		p, err = q.mergeEntries(ctx, v, tenant, plan, reserve, hasty)
	}
	if err != nil {
		return nil, err
	}
	return p.outcome()
}

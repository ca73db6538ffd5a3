package txn

import (
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// takeRecord takes a transaction record from the pool, and passes over those whose replicas are known to be down.
// Records do not follow partitions, because the first transaction in each partition would then have to open one.
func (g *group) takeRecord() (*record, error) {
	m := g.m
	for tries := 1; ; tries++ {
		r, err := m.pools.take(g.ctx, g.tenant, m.options.NodeID)
		if err != nil || tries == maxRecords || m.store.Reachable(g.tenant, r.key) {
			return r, err
		}
		if !m.store.Reachable(g.tenant, g.anyName()) {
			return r, nil // Another record would not help, and an outage must not put the whole pool out of use.
		}
		r.failure = coord.ErrNoQuorum
		m.pools.put(r)
	}
}

// anyName returns a key of the group, or else a name in the partition of a range, if the range has one.
func (g *group) anyName() string {
	switch {
	case len(g.keys) > 0:
		return g.keys[0].name
	case len(g.ranges) > 0:
		return g.ranges[0].access.CommonPrefix()
	}
	return ""
}

// placeReceipt moves a stamped receipt into a partition that the member may change, so that it needs no further nodes.
//
// Every retry must find the same receipt. A stamped key belongs to one call, whose attempts declare the same names.
// Any other key may return with another request, which must be refused. So only that key itself places its receipt.
func (tx *member) placeReceipt(rule ring.PartitionRule) {
	if rule != ring.ByTag || !coord.IsStampedKey(tx.receipt) {
		return
	}

	var tags []string
	add := func(name string) {
		if tag, ok := ring.HashTag(name); ok {
			tags = append(tags, tag)
		}
	}
	for _, name := range tx.Writes {
		add(name)
	}
	for _, access := range tx.Ranges {
		if access.Deletes {
			add(access.CommonPrefix())
		}
	}
	if len(tags) == 0 {
		return
	}

	placed := tx.receipt + "{" + slices.Min(tags) + "}" // The order of the names must not matter.
	tx.keys[placed] = tx.keys[tx.receipt]
	delete(tx.keys, tx.receipt)
	tx.receipt = placed
}

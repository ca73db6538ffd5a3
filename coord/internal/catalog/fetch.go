package catalog

import (
	"context"
	"maps"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// follower brings the nodes' tenant records into memory. It asks one node for each new checksum, and only for the
// records that have changed.
type follower struct {
	copies *copies
	memory *memory
}

// fetch reports whether memory has all records of the nodes that have replied.
func (f *follower) fetch(ctx context.Context, replies []reply) (complete bool) {
	read := map[uint64]bool{}
	for _, r := range replies {
		if r.err == nil && !read[r.Checksum] {
			read[r.Checksum] = f.learn(ctx, &r)
		}
		if r.err == nil && read[r.Checksum] {
			f.memory.noteFetched(r.node.ID, r.Checksum)
		}
	}
	return !slices.Contains(slices.Collect(maps.Values(read)), false)
}

// learn reports whether memory has the records that a node had at its reply, or later ones.
func (f *follower) learn(ctx context.Context, polled *reply) bool {
	included := f.memory.included(polled.node.ID)
	if slices.Contains(included, polled.Checksum) {
		return true
	}

	ctx, cancel := context.WithTimeout(ctx, decisive.majority)
	defer cancel()
	o := offer{copies: f.copies, topologyID: polled.TopologyID}
	for _, checksum := range included {
		r := reply{node: polled.node}
		if o.send(ctx, &r, coord.CatalogRequest{ChangedSince: &checksum, Limit: 1}) != nil {
			return false
		}
		if r.OnlyChanges {
			f.memory.adopt(&state{tenants: byID(r.Tenants)})
			return true
		}
	}

	// The node's history does not reach back far enough.
	held := f.copies.readNode(ctx, polled.node, everything)
	f.memory.adopt(&state{tenants: held.tenants})
	return held.err == nil
}

// included returns checksums that a node is likely to have had, the latest first. Each stands for a set of records
// that m has, or has in a later form.
func (m *memory) included(node string) []uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	checksums := []uint64{m.sum}
	if last, ok := m.fetched[node]; ok {
		checksums = append(checksums, last)
	}
	if m.baseline != nil {
		checksums = append(checksums, m.baseline.checksum)
	}
	return slices.Compact(checksums)
}

func (m *memory) noteFetched(node string, checksum uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fetched[node] = checksum
}

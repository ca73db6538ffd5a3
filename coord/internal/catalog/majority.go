package catalog

import (
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

// StoreDown reports whether the metadata store has recently failed to respond, or has rejected a write.
func (r Reader) StoreDown() bool { return r.catalog.outage.Load() }

// CatchUp reads the topology from a majority of the storage nodes, and passes a newer topology to Options.Learned.
func (r Reader) CatchUp(ctx context.Context) error {
	_, err := r.catalog.fromNodes(ctx, onlyTopology, brief)
	return err
}

// fromNodes reads the topology and the tenant records in s without the metadata store. fromNodes follows newer
// topologies and writes back what it has read, until a majority of the newest topology's members holds the result.
// Missing nodes are asked again for p.majority, because a node may be restarting.
// The result is the last exchange, and never nil.
func (c *Catalog) fromNodes(ctx context.Context, s scope, p timeouts) (*round, error) {
	known := c.memory.recall(s)
	giveUp := time.Now().Add(p.majority)
	if known.topology.Members() == 0 {
		return new(round), fmt.Errorf("%w, and no storage node is known", coord.ErrMetadataUnavailable)
	}

	for retry := (backoff.Backoff{First: retryMin / 2, Limit: 4 * retryMin}); ; {
		r, err := c.copies.exchange(ctx, s, known.clone(), p)
		if err != nil {
			return new(round), err
		}

		newest, conflict := newestOf(r.candidates(&known))
		if conflict {
			// Two rings have the same epoch. Their quorums need not intersect, so neither may be used.
			return r, conflictError(newest.Epoch)
		}
		known.topology = *newest
		for _, reply := range r.replies {
			known.learnAll(reply.tenants)
		}
		for _, record := range r.overruling {
			known.tenants[record.ID] = record
		}
		if known.ahead(&r.stored) || len(r.overruling) > 0 {
			continue // The next exchange asks the members of the newer topology, and is the write-back.
		}

		// A member without a UUID does not count, because any data directory may respond for such a member.
		have, need := r.count(&known.topology, false, func(r *reply) bool { return r.err == nil && r.node.UUID != "" })
		c.memory.adopt(&r.stored)
		if err := c.options.Learned(known.topology); err != nil || have >= max(need, 1) {
			return r, err
		}
		if pause := retry.Next(); time.Until(giveUp) < pause || !backoff.Sleep(ctx, pause) {
			return r, r.shortfall(have, max(need, 1))
		}
	}
}

func conflictError(epoch uint64) error {
	return fmt.Errorf(
		"%w: the storage nodes have different rings at epoch %d, which only the metadata store can settle",
		coord.ErrNoQuorum, epoch)
}

// adopt remembers what was read from the nodes without the metadata store.
func (m *memory) adopt(held *state) {
	if held.topology.Version > 0 {
		m.remember(&held.topology)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, record := range held.tenants {
		if record.After(m.seen.tenants[id]) {
			m.put(record, false)
		} else if record.Conflicts(m.seen.tenants[id]) {
			// One node does not decide the rule, so the tenant's next request asks a majority.
			m.replicated[id] = false
			m.dropBaseline()
			m.changed(id)
		}
	}
}

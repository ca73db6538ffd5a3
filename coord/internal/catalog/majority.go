package catalog

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

// followInterval is the pause between two checks of the nodes for changes while the metadata store is down.
const followInterval = 2 * time.Second

// Follow reads the catalog from the storage nodes for as long as the metadata store is down, until ctx ends.
// Other coordinators may still reach the store, and change tenants and the topology. While the store is up,
// Follow only watches for a fence.
func (r Reader) Follow(ctx context.Context) {
	var checksum uint64 // checksum covers the tenant records of the last complete read.
	changed := func(r reply) bool { return r.err == nil && r.Checksum != checksum }
	for more := true; more; more = backoff.Sleep(ctx, followInterval) {
		if !r.StoreDown() {
			r.watchFence(ctx)
			continue
		}
		// Errors are ignored, because other tasks report outages of the nodes.
		if probed, _ := r.catalog.fromNodes(ctx, probe, decisive); slices.ContainsFunc(probed.replies, changed) {
			if held, err := r.catalog.fromNodes(ctx, everything, decisive); err == nil {
				checksum = held.stored.checksum()
			}
		}
	}
}

// StoreDown reports whether the metadata store has recently failed to respond, or has rejected a write.
func (r Reader) StoreDown() bool { return r.catalog.outage.Load() }

// CatchUp reads the topology from a majority of the storage nodes, and passes a newer topology to Options.Learned.
func (r Reader) CatchUp(ctx context.Context) error {
	_, err := r.catalog.fromNodes(ctx, onlyTopology, brief)
	return err
}

// fromNodes reads the topology and the tenant records in s without the metadata store. fromNodes follows newer
// topologies and writes back what it has read, until a majority of the newest topology's members holds the result.
// Missing nodes are asked again for p.majority, because a node may be restarting. The result is the last exchange, and never nil.
func (c *Catalog) fromNodes(ctx context.Context, s scope, p timeouts) (*round, error) {
	known, giveUp := c.memory.recall(s), time.Now().Add(p.majority)
	if known.topology.Members() == 0 {
		return new(round), fmt.Errorf("%w, and no storage node is known", coord.ErrMetadataUnavailable)
	}
	for retry := (backoff.Backoff{First: retryMin / 2, Limit: 4 * retryMin}); ; {
		r, err := c.exchange(ctx, s, state{known.topology, maps.Clone(known.tenants)}, p)
		if err != nil {
			return new(round), err
		}
		k := comparison{known: known}
		newest, conflict := newestOf(k.candidates(r))
		if conflict {
			return r, conflictError(newest.Epoch)
		}
		known.topology = *newest
		for _, reply := range r.replies {
			for _, record := range reply.tenants {
				known.learn(record)
			}
		}
		if known.ahead(&r.stored) {
			continue // The next exchange asks the members of the newer topology, and is the write-back.
		}
		// A member without a UUID does not count, because any data directory may respond for such a member.
		have, need := r.count(&known.topology, false, func(r *reply) bool { return r.err == nil && r.node.UUID != "" })
		if err := c.options.Learned(known.topology, c.memory.adopt(r)); err != nil || have >= max(need, 1) {
			return r, err
		}
		if pause := retry.Next(); time.Until(giveUp) < pause || !backoff.Sleep(ctx, pause) {
			return r, r.shortfall(have, max(need, 1))
		}
	}
}

func conflictError(epoch uint64) error {
	return fmt.Errorf("%w: the storage nodes have different rings at epoch %d, which only the metadata store can settle", coord.ErrNoQuorum, epoch)
}

// adopt remembers the result of an exchange that did not involve the metadata store. The result names the tenants
// that had another record before.
func (m *memory) adopt(r *round) (changed []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r.stored.topology.Stamp().After(m.seen.topology.Stamp()) {
		m.seen.topology = r.stored.topology
	}
	for id, record := range r.stored.tenants {
		if seen := m.seen.tenants[id]; record.After(seen) {
			m.seen.tenants[id], m.replicated[id] = record, false
			if seen.ID != "" {
				changed = append(changed, id)
			}
		}
	}
	return changed
}

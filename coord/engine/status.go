package engine

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Counters returns the engine's totals. It does no I/O.
func (c *Coordinator) Counters() coord.Counters {
	n := coord.Counters{CachedTenants: c.tenants.cache.EstimatedSize(), EvictedTenants: c.tenants.evicted.Load(), Watches: c.feeds.open.Load(), WatchResyncs: c.feeds.resyncs.Load()}
	if h := c.handoff; h != nil {
		n.HintsReplayed, n.HintsGivenUp = h.replayed.Load(), h.lost.Load()
		h.mu.Lock()
		n.HintsInMemory = h.bytes
		h.mu.Unlock()
	}
	return n
}

func (c *Coordinator) chored() coord.MaintenanceStats {
	r := &c.repairs
	return coord.MaintenanceStats{
		LeaseHolder: c.leads.Load(),
		KeysCopied:  c.migrations.keys.Load(),
		BytesCopied: c.migrations.bytes.Load(),
		Repairs: coord.RepairStats{
			Compared: r.compared.Load(), Differed: r.differed.Load(), Skipped: r.skipped.Load(),
			Repaired: r.repaired.Load(), Bytes: r.bytes.Load(), Rounds: r.rounds.Load(),
		},
		Collected: c.collector.collected.Load(),
	}
}

// Status returns the state of this coordinator without asking other processes.
func (c *Coordinator) Status(context.Context) coord.Status {
	v := c.view.Load()
	writer := c.identity.writer()
	return coord.Status{
		NodeID:      writer.ID,
		Incarnation: writer.Incarnation,
		Epoch:       v.topology.Epoch,
		StartedAt:   c.startedAt,
		InFlight:    int(c.active.Load()),
		Nodes:       c.states(v),
		Maintenance: c.chored(),

		ClockCorrection: c.clockCorrection(),
	}
}

func (c *Coordinator) states(v *view) []coord.NodeState {
	now := c.now()
	var ledger map[string]coord.HintBacklog
	if c.handoff != nil {
		ledger = c.handoff.ledger()
	}
	states := make([]coord.NodeState, 0, len(v.topology.Nodes))
	for _, n := range v.topology.Nodes {
		p := v.peers[n.ID]
		s := coord.NodeState{StorageNode: n, Unavailable: p.unavailable(), Latency: time.Duration(p.mean.Load()), Backlog: ledger[n.ID]}
		s.ClockOffset, s.ClockKnown = c.clockOffset(p)
		if who := p.described.Load(); who != nil {
			s.Keys, s.DiskUsedFraction = who.Keys, who.DiskUsedFraction
		}
		if s.Unavailable == nil {
			s.Unavailable = p.frozen(now)
		}
		states = append(states, s)
	}
	return states
}

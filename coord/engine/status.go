package engine

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Counters returns the engine's totals. It does no I/O.
func (c *Coordinator) Counters() coord.Counters {
	state, hints, watches := c.cluster.Stats(), c.handoff.Stats(), c.watches.Stats()
	return coord.Counters{
		HintsReplayed: hints.Replayed, HintsGivenUp: hints.Dropped, HintsInMemory: hints.MemoryBytes,
		CachedTenants: state.CachedTenants, EvictedTenants: state.EvictedTenants,
		Catalog: c.cluster.Catalog().Stats(), Watches: watches.Open, WatchResyncs: watches.Resyncs,
		Transactions: c.txns.Stats(), LastBackup: c.backups.Last(),
	}
}

// Status returns the state of this coordinator without asking other processes.
func (c *Coordinator) Status(context.Context) coord.Status {
	v, writer, state, copied := c.cluster.View(), c.cluster.Identity.Writer(), c.cluster.Stats(), c.rebalancer.Stats()
	collected := c.collector.Stats()
	nodes, target := c.cluster.NodeStates(v, c.handoff.Backlogs()), c.cluster.Identity.Self().Supports.Newest
	for i := range nodes {
		target = max(target, nodes[i].Supports.Newest)
	}
	return coord.Status{
		NodeID:      writer.ID,
		Incarnation: writer.Incarnation,
		Epoch:       v.Topology.Epoch,
		StartedAt:   state.StartedAt,
		InFlight:    state.InFlight,
		Nodes:       nodes,
		Maintenance: coord.MaintenanceStats{
			LeaseHolder: c.lease.held.Load(),
			KeysCopied:  copied.Keys,
			BytesCopied: copied.Bytes,
			Repairs:     c.repairer.Stats(),
			Collected:   collected.Collected,
			OldestDead:  collected.OldestDead,
		},
		Catalog:         c.cluster.Catalog().Stats(),
		TargetVersion:   target,
		ClockCorrection: state.ClockCorrection,
		LastBackup:      c.backups.Last(),
	}
}

// Nodes lists the registered nodes by id, and asks each for its current state.
func (c *Coordinator) Nodes(ctx context.Context) ([]coord.NodeState, error) {
	return c.cluster.Nodes(ctx, c.handoff.Backlogs()), nil
}

// pollNodes refreshes how full each node is, for metrics, until ctx ends.
func (c *Coordinator) pollNodes(ctx context.Context, interval time.Duration) {
	poll := func(ctx context.Context) error {
		_, err := c.Nodes(ctx)
		return err
	}
	c.cluster.Report(ctx, "describe storage nodes", poll(ctx))
	c.cluster.Repeat(ctx, interval, "describe storage nodes", poll)
}

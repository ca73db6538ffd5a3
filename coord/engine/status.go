package engine

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/reindex"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/coord/internal/upgrade"
)

// Counters returns the engine's totals, without I/O.
func (c *Coordinator) Counters() coord.Counters {
	cached, evicted := c.Tenants.Stats()
	hints := c.handoff.Stats()
	watches := c.Watches.Stats()
	pause, lost := c.Backups.Stats()
	return coord.Counters{
		HintsReplayed: hints.Replayed, HintsGivenUp: hints.Dropped, HintsInMemory: hints.MemoryBytes,
		CachedTenants: cached, EvictedTenants: evicted,
		Catalog: c.Cluster.Catalog().Stats(), Watches: watches.Open,
		WatchResyncs: watches.Resyncs, WatchExpiries: watches.Expiries, StampsOffered: c.StampTime() != 0,
		Transactions: c.Locks.Stats(), LastBackup: c.Backups.Last(), BackupPause: pause, LostSnapshots: lost,
		QueryVisits: c.Queries.Visits.Load(), QueryReads: c.Queries.Reads.Load(), PageClaims: c.Queries.Claims.Load(),
		QueryAdvice: c.Queries.Advised.Load(),

		HotKeyRequests: c.HotKeys.Reports(), BackupInterval: c.Backups.Interval(),
		ErasedBefore: c.Cluster.View().ErasedBefore(), ErasureDeadline: c.Erasure.Deadline(),
	}
}

// Status returns the state of this coordinator without asking other processes.
func (c *Coordinator) Status(context.Context) coord.Status {
	v := c.Cluster.View()
	self := c.Cluster.Identity.Self()
	maintenance := coord.MaintenanceStats{LeaseHolder: c.lease.held(), Repairs: c.Repairs.Stats()}
	maintenance.Jobs = coord.JobProgress{}
	c.Repairs.FillStats(&maintenance)
	c.Members.FillStats(&maintenance)
	c.collector.FillStats(&maintenance)
	nodes := c.Cluster.NodeStates(v, c.handoff.Backlogs())
	target := self.Supports.Newest
	for i := range nodes {
		target = max(target, nodes[i].Supports.Newest)
	}
	var migration *coord.MigrationState
	if m, ok := c.Members.RunningMigration(); ok {
		migration = &m
	}
	// A migration that has not ended may be the regrouping itself, or may fill the groups.
	settled := v.Migration == nil && len(topology.Pending(&v.Topology)) == 0
	return coord.Status{
		Migration:    migration,
		Losses:       c.Members.Losses(),
		MetadataLost: v.MetadataLost() != nil,
		NodeID:       self.Writer.ID,
		NodeIDTaken:  c.Cluster.Identity.Taken(),
		Incarnation:  self.Writer.Incarnation,
		Epoch:        v.Topology.Epoch,
		StartedAt:    self.StartedAt,
		InFlight:     c.Cluster.InFlight.Count(),
		Nodes:        nodes,
		Maintenance:  maintenance,
		Catalog:      c.Cluster.Catalog().Stats(),
		Idempotency:  v.Topology.Idempotency, IdempotencyRejection: c.Idempotency.Rejection(),
		RegroupingHelps:  settled && topology.RegroupingHelps(&v.Topology),
		IndexRebuild:     reindex.Progress(&v.Topology, nodes),
		UncheckedIndexes: countUnchecked(v.Topology.LiveIndexes()),
		TargetVersion:    target,
		ClockCorrection:  c.Cluster.Clock.Correction(),
		LastBackup:       c.Backups.Last(),
		ErasedBefore:     v.ErasedBefore(),
	}
}

func countUnchecked(indexes []coord.Index) (n int) {
	for _, x := range indexes {
		if x.Unique && !x.Checked {
			n++
		}
	}
	return n
}

// Outages returns which keys are unavailable if the nodes have the given states: the keys that lack a quorum, or that
// lack any replica if the default consistency level is All. Outages does no I/O.
func (c *Coordinator) Outages(nodes []coord.NodeState) []coord.Outage {
	v := c.Cluster.View()
	factors := c.Cluster.Catalog().KnownFactors()
	if len(factors) == 0 && v.Ring.Len() > 0 {
		factors = []int{min(coord.UsualReplicationFactor, v.Ring.Len())}
	}
	votes := v.Votes(nodes)
	outages := votes.Outages(factors, max(c.level, coord.Quorum))
	for i := range outages {
		votes.NotePartitions(&outages[i], c.Cluster.Catalog().KnownTenants())
	}
	return outages
}

// ReplicationFactors returns the factors of the tenants that this coordinator has seen, ascending and without I/O.
func (c *Coordinator) ReplicationFactors() []int { return c.Cluster.Catalog().KnownFactors() }

// Postponed returns the pending migrations that wait for disk space or for unfinished transactions, without I/O.
func (c *Coordinator) Postponed() []coord.MigrationState { return c.Members.Postponed() }

// HasHintsFor reports whether this coordinator has writes that a node has missed, without I/O.
func (c *Coordinator) HasHintsFor(node string) bool { return c.handoff.Backlogs()[node].Hints > 0 }

// Nodes asks each registered node for the current state, and orders the states by node id.
func (c *Coordinator) Nodes(ctx context.Context) ([]coord.NodeState, error) {
	return c.Cluster.Nodes(ctx, c.handoff.Backlogs()), nil
}

// pollNodes periodically asks the nodes for the disk usage that the metrics show, until ctx ends.
func (c *Coordinator) pollNodes(ctx context.Context, interval time.Duration) {
	c.Cluster.Nodes(ctx, nil)
	for ticks := time.Tick(interval); cluster.AwaitTick(ctx, ticks); {
		c.Cluster.Nodes(ctx, nil)
	}
}

// Upgrade returns the cluster version, and the build of every process.
func (c *Coordinator) Upgrade(ctx context.Context) (coord.Upgrade, error) {
	return upgrade.Status(ctx, c.Cluster)
}

// KnownTopology returns the newest topology that this coordinator has seen. Nobody may change it.
func (c *Coordinator) KnownTopology() *coord.Topology { return &c.Cluster.View().Topology }

// PageSecret returns the cluster's key for page tokens, or "" if this coordinator has seen none.
func (c *Coordinator) PageSecret() string { return c.Cluster.View().Topology.PageSecret }

// FinishUpgrade raises the cluster version to the newest that any process supports, and so wakes a dormant cluster.
// After the error coord.ErrUpgradeBlocked, nothing has changed.
func (c *Coordinator) FinishUpgrade(ctx context.Context) (u coord.Upgrade, raised bool, err error) {
	return upgrade.Finish(ctx, c.Cluster, c.stores)
}

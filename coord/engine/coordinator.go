package engine

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/backup"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/gc"
	"github.com/pairdb/coordinator/coord/internal/handoff"
	"github.com/pairdb/coordinator/coord/internal/isolation"
	"github.com/pairdb/coordinator/coord/internal/kv"
	"github.com/pairdb/coordinator/coord/internal/rebalance"
	"github.com/pairdb/coordinator/coord/internal/repair"
	"github.com/pairdb/coordinator/coord/internal/txn"
	"github.com/pairdb/coordinator/coord/internal/upgrade"
	"github.com/pairdb/coordinator/coord/internal/watch"
)

// Coordinator is the engine of one coordinator process. All methods are safe
// for concurrent use.
type Coordinator struct {
	cluster    *cluster.Cluster
	handoff    *handoff.Handoff
	kv         *kv.Executor
	txns       *txn.Manager
	repairer   *repair.Repairer
	rebalancer *rebalance.Rebalancer
	collector  *gc.Collector
	watches    *watch.Hub
	backups    *backup.Service
	lease      *maintenanceLease

	closed     atomic.Bool
	stop       context.CancelFunc
	background sync.WaitGroup
}

// New loads the topology and connects to its nodes. It does not wait for the
// nodes to respond. It fails if the metadata store does not respond.
func New(ctx context.Context, o Options) (*Coordinator, error) {
	if err := o.complete(); err != nil {
		return nil, fmt.Errorf("coordinator options: %w", err)
	}
	state, err := cluster.New(ctx, cluster.Options{
		Identity: o.Identity, AutoNodeID: o.AutoNodeID, Metadata: o.Metadata, Connect: o.Connect,
		Zone: o.Zone, Version: o.Version, Supports: o.Supports, GRPCAddress: o.GRPCAddress, OpsAddress: o.OpsAddress,
		OperationTimeout: max(o.WriteTimeout, o.ReadTimeout), MaxClockOffset: o.MaxClockOffset,
		TenantTTL: o.TenantTTL, TenantCacheSize: o.TenantCacheSize, TopologyInterval: o.TopologyInterval,
		Wall: o.Wall, Events: o.Events,
	})
	if err != nil {
		return nil, err
	}
	o.Metadata = state.Catalog()
	hints, err := handoff.New(ctx, state, o.Hints, handoff.Options{HintLifetime: o.HintLifetime, ReplayInterval: o.ReplayInterval})
	if err != nil {
		return nil, errors.Join(err, state.Disconnect())
	}
	c := &Coordinator{cluster: state, handoff: hints}
	c.kv = kv.New(state, hints, kv.Options{
		Idempotency: o.Idempotency, DefaultLevel: o.DefaultLevel,
		WriteTimeout: o.WriteTimeout, ReadTimeout: o.ReadTimeout, AwaitRepair: o.AwaitRepair,
		TombstoneGrace: o.TombstoneGrace, Events: o.Events,
	})
	c.txns = txn.New(c.kv, txn.Options{
		DefaultLevel: o.DefaultLevel, WriteTimeout: o.WriteTimeout, ReadTimeout: o.ReadTimeout, IdempotencyTTL: o.IdempotencyTTL,
		NodeID: func() string { return state.Identity.Writer().ID }, Wall: state.Clock.Wall, Report: state.Report,
	})
	c.repairer = repair.New(state, c.kv, repair.Options{
		ReplicationFactors: o.Metadata.ReplicationFactors, Hints: o.Hints, Handoff: hints, RepairInterval: o.RepairInterval, CopyRate: o.CopyRate,
	})
	c.rebalancer = rebalance.New(state, c.kv, o.Metadata, rebalance.Options{CopyRate: o.CopyRate, CleanupDelay: o.CleanupDelay})
	c.collector = gc.New(state, o.Metadata, c.kv, c.txns, gc.Options{
		StripDelay:     max(o.WriteTimeout, o.ReadTimeout) + o.MaxClockOffset,
		TombstoneGrace: o.TombstoneGrace, PurgeDelay: o.TenantTTL + o.WriteTimeout + coord.MessageLifetime,
	})
	c.watches = watch.New(state, c.kv, c.txns)
	c.backups = backup.New(state, c.kv, c.txns, backup.Options{Metadata: o.Metadata, CopyRate: o.CopyRate, TombstoneGrace: o.TombstoneGrace})
	detector := isolation.New(state, o.Metadata, o.Events.Isolated)
	c.lease = &maintenanceLease{
		metadata: o.Metadata, report: state.Report, isolated: detector.Isolated,
		holder: o.Identity.Writer.ID + "/" + rand.Text(),
		tasks:  []task{c.rebalancer.Run, c.repairer.Run, c.collector.Run},
	}

	running, stop := context.WithCancel(context.Background())
	c.stop = stop
	for _, run := range []task{state.Run, hints.Run, c.kv.Run, c.txns.Run, c.watches.Run, c.backups.Run, detector.Run, c.lease.run} {
		c.background.Go(func() { run(running) })
	}
	c.background.Go(func() { c.pollNodes(running, o.TopologyInterval) })
	if o.Migrate != nil {
		c.background.Go(func() { upgrade.Follow(running, state, o.Migrate) })
	}
	return c, nil
}

// task is background work. It runs until its context ends.
type task func(context.Context)

// Close rejects new operations, waits until the operations in progress have
// ended or ctx ends, and closes the replicas. Operations end within their own
// timeouts.
func (c *Coordinator) Close(ctx context.Context) error {
	if c.closed.Swap(true) {
		return nil
	}
	// Transactions need operations to unlock their keys. Operations may leave hints until they
	// end, so the handoff stops after them.
	err := c.txns.Drain(ctx)
	err = errors.Join(err, c.cluster.InFlight.Drain(ctx))
	c.stop()
	c.background.Wait()
	return errors.Join(err, c.cluster.Disconnect(), c.cluster.Identity.Release())
}

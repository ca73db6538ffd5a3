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

// Coordinator is the engine of one coordinator process. The exported fields are the parts that serve requests.
// The Coordinator and all parts are safe for concurrent use.
type Coordinator struct {
	Cluster      *cluster.Cluster      // Cluster knows the topology and the storage nodes.
	Tenants      *cluster.Tenants      // Tenants creates, changes and caches tenants.
	KV           *kv.Executor          // KV runs unconditional writes, which do not wait for transactions' locks.
	Transactions *txn.Manager          // Transactions runs transactions, and the reads and conditional writes that wait for their locks.
	Members      *rebalance.Rebalancer // Members adds and removes storage nodes, and moves the data between them.
	Repairs      *repair.Repairer
	Watches      *watch.Hub
	Backups      *backup.Service

	handoff   *handoff.Handoff
	collector *gc.Collector
	lease     *maintenanceLease
	level     coord.Level // level is the default consistency level.

	closed     atomic.Bool
	stop       context.CancelFunc
	background sync.WaitGroup
}

// New loads the topology, and starts to connect to the storage nodes. New fails if the metadata store does not respond.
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
	c := &Coordinator{Cluster: state, Tenants: state.Tenants, handoff: hints, level: o.DefaultLevel}
	c.KV = kv.New(state, hints, kv.Options{
		Idempotency: o.Idempotency, DefaultLevel: o.DefaultLevel,
		WriteTimeout: o.WriteTimeout, ReadTimeout: o.ReadTimeout, AwaitRepair: o.AwaitRepair,
		TombstoneGrace: o.TombstoneGrace, Events: o.Events,
	})
	c.Transactions = txn.New(c.KV, txn.Options{
		DefaultLevel: o.DefaultLevel, WriteTimeout: o.WriteTimeout, ReadTimeout: o.ReadTimeout, IdempotencyTTL: o.IdempotencyTTL,
		NodeID: func() string { return state.Identity.Writer().ID }, Wall: state.Clock.Wall, Report: state.Report,
	})
	c.Repairs = repair.New(state, c.KV, repair.Options{
		ReplicationFactors: o.Metadata.ReplicationFactors, Hints: o.Hints, Handoff: hints, RepairInterval: o.RepairInterval, CopyRate: o.CopyRate,
	})
	c.Members = rebalance.New(state, c.KV, o.Metadata, rebalance.Options{
		CopyRate: o.CopyRate, CleanupDelay: o.CleanupDelay, Added: func(ctx context.Context) { upgrade.FinishFounding(ctx, state) },
	})
	c.collector = gc.New(state, o.Metadata, c.KV, c.Transactions, gc.Options{
		StripDelay:     max(o.WriteTimeout, o.ReadTimeout) + o.MaxClockOffset,
		TombstoneGrace: o.TombstoneGrace, PurgeDelay: o.TenantTTL + o.WriteTimeout + coord.MessageLifetime,
	})
	c.Watches = watch.New(state, c.KV, c.Transactions)
	c.Backups = backup.New(state, c.KV, c.Transactions, backup.Options{
		Metadata: o.Metadata, ReplicationFactors: o.Metadata.ReplicationFactors, Commit: txn.Commit,
		CopyRate: o.CopyRate, TombstoneGrace: o.TombstoneGrace,
	})
	detector := isolation.New(state, o.Metadata, o.Events.Isolated)
	c.lease = &maintenanceLease{
		metadata: o.Metadata, report: state.Report, isolated: detector.Isolated,
		holder: o.Identity.Writer.ID + "/" + rand.Text(),
		tasks:  []task{c.Members.Run, c.Repairs.Run, c.collector.Run},
	}

	running, stop := context.WithCancel(context.Background())
	c.stop = stop
	for _, run := range []task{state.Run, hints.Run, c.KV.Run, c.Transactions.Run, c.Watches.Run, c.Backups.Run, detector.Run, c.lease.run} {
		c.background.Go(func() { run(running) })
	}
	c.background.Go(func() { c.pollNodes(running, o.TopologyInterval) })
	c.background.Go(func() { upgrade.Found(running, state) })
	if o.Migrate != nil {
		c.background.Go(func() { upgrade.Follow(running, state, o.Migrate) })
	}
	return c, nil
}

// task is background work that runs until the context ends.
type task func(context.Context)

// Close rejects new operations, waits for the running operations or the end of ctx, and closes the replicas.
func (c *Coordinator) Close(ctx context.Context) error {
	if c.closed.Swap(true) {
		return nil
	}
	// Transactions end first, because releasing their locks needs further writes. Background work such as hinted
	// handoff stops last, because the remaining writes may leave hints.
	err := c.Transactions.Drain(ctx)
	err = errors.Join(err, c.Cluster.InFlight.Drain(ctx))
	c.stop()
	c.background.Wait()
	return errors.Join(err, c.Cluster.Disconnect(), c.Cluster.Identity.Release())
}

// Keys lists a page of a tenant's keys.
func (c *Coordinator) Keys(ctx context.Context, req coord.KeysRequest) (coord.KeysPage, error) {
	return c.KV.Keys(ctx, req, c.Transactions)
}

package engine

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/backup"
	"github.com/pairdb/coordinator/coord/internal/catalog"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/erase"
	"github.com/pairdb/coordinator/coord/internal/gc"
	"github.com/pairdb/coordinator/coord/internal/handoff"
	"github.com/pairdb/coordinator/coord/internal/horizon"
	"github.com/pairdb/coordinator/coord/internal/hotkey"
	"github.com/pairdb/coordinator/coord/internal/isolation"
	"github.com/pairdb/coordinator/coord/internal/kv"
	"github.com/pairdb/coordinator/coord/internal/ownership"
	"github.com/pairdb/coordinator/coord/internal/promises"
	"github.com/pairdb/coordinator/coord/internal/query"
	"github.com/pairdb/coordinator/coord/internal/rangescan"
	"github.com/pairdb/coordinator/coord/internal/reading"
	"github.com/pairdb/coordinator/coord/internal/rebalance"
	"github.com/pairdb/coordinator/coord/internal/receipt"
	"github.com/pairdb/coordinator/coord/internal/reindex"
	"github.com/pairdb/coordinator/coord/internal/repair"
	"github.com/pairdb/coordinator/coord/internal/response"
	"github.com/pairdb/coordinator/coord/internal/storename"
	"github.com/pairdb/coordinator/coord/internal/txn"
	"github.com/pairdb/coordinator/coord/internal/unique"
	"github.com/pairdb/coordinator/coord/internal/upgrade"
	"github.com/pairdb/coordinator/coord/internal/watch"
	"github.com/pairdb/coordinator/coord/internal/write"
)

// Coordinator is the engine of one coordinator process. The exported fields are the parts that serve requests.
// The Coordinator and all parts are safe for concurrent use.
type Coordinator struct {
	Cluster *cluster.Cluster // Cluster knows the topology and the storage nodes.
	Tenants *cluster.Tenants // Tenants creates, changes and caches tenants.
	KV      *kv.Executor     // KV runs operations on single keys, and does not wait for transactions' locks.
	Locks   *txn.Manager     // Locks runs the operations that wait for them, such as the clients' reads.
	Writes  *write.Writer    // Writes runs the clients' writes of one key.
	// Transactions runs the clients' transactions.
	Transactions *unique.Enforcer
	Queries      *query.Runner
	Indexes      query.Indexes
	Unique       *unique.Declarer
	Members      *rebalance.Rebalancer // Members adds and removes storage nodes, and moves the data between them.
	Repairs      *repair.Repairer
	Erasure      *erase.Service
	HotKeys      *hotkey.Tracker
	Watches      *watch.Hub
	Backups      *backup.Service
	Idempotency  *storename.Selector // Idempotency checks and changes the cluster's idempotency store.
	// Records is the idempotency store on the storage nodes.
	Records coord.Idempotency

	handoff   *handoff.Handoff
	collector *gc.Collector
	horizon   *horizon.Collector
	lease     *maintenanceLease
	stores    upgrade.Stores
	level     coord.Level // level is the default consistency level.

	closed     atomic.Bool
	stop       context.CancelFunc
	background sync.WaitGroup
}

// Disk is the open data directory of a process's own storage node.
type Disk = ownership.Disk

// ErrSuperseded is the coord.ErrWrongCluster for a disk whose node has been given another one.
var ErrSuperseded = ownership.ErrSuperseded

// CheckStart returns nil if a process may take a node id, serve its disk, which may be nil, and call New.
// Only Metadata, Connect and Discovery need to be set. The error wraps coord.ErrWrongCluster or
// coord.ErrClusterVersion, or coord.ErrUnverified if it may pass.
func CheckStart(ctx context.Context, o Options, disk Disk) error {
	return o.checker().MayStart(ctx, &o.LastTopology, disk)
}

// New loads the topology, and starts to connect to the storage nodes. If neither the metadata store
// nor a majority of the nodes responds, the error wraps coord.ErrMetadataUnavailable.
func New(ctx context.Context, o Options) (*Coordinator, error) {
	if err := o.complete(); err != nil {
		return nil, fmt.Errorf("coordinator options: %w", err)
	}
	state, err := cluster.New(ctx, cluster.Options{
		Identity: o.Identity, NodeID: o.NodeID, Metadata: o.Metadata, RemoteStore: o.RemoteStore, Connect: o.Connect,
		Seeds: o.Seeds, LastTopology: o.LastTopology, KeepTopology: o.KeepTopology, Ownership: o.checker(),
		Zone: o.Zone, Version: o.Version, Supports: o.Supports, GRPCAddress: o.GRPCAddress, OpsAddress: o.OpsAddress,
		OperationTimeout: max(o.WriteTimeout, o.ReadTimeout), ReadTimeout: o.ReadTimeout,
		MaxClockOffset: o.MaxClockOffset, IdempotencyTTL: o.IdempotencyTTL,
		TenantTTL: o.TenantTTL, TenantCacheSize: o.TenantCacheSize, TopologyInterval: o.TopologyInterval,
		Tokens: o.Tokens, ServeWhenIsolated: o.ServeWhenIsolated, GapRun: o.GapRun, Wall: o.Wall, Events: o.Events,
	})
	if err != nil {
		return nil, err
	}
	if o.Hints != nil {
		o.Hints = catalog.FencedBacklogs(state.Catalog(), o.Hints)
	}
	hints := handoff.New(ctx, state, o.Hints, handoff.Options{
		HintLifetime: o.HintLifetime, ReplayInterval: o.ReplayInterval,
	})
	c := &Coordinator{Cluster: state, Tenants: state.Tenants, handoff: hints, level: o.DefaultLevel}
	c.HotKeys = hotkey.New()
	keys := kv.Options{
		DefaultLevel: o.DefaultLevel, WriteTimeout: o.WriteTimeout,
		ReadTimeout: o.ReadTimeout, AwaitRepair: o.AwaitRepair,
		TombstoneGrace: o.TombstoneGrace, Events: o.Events, Nested: true, Conflict: c.HotKeys.Conflict,
	}
	c.horizon = horizon.New(state, o.checkStamps())
	receipts := receipt.Lifetime{TTL: o.IdempotencyTTL}
	placeholders := gc.NewPlaceholders(state, o.TombstoneGrace)
	locks := txn.Options{
		DefaultLevel: o.DefaultLevel, WriteTimeout: o.WriteTimeout, ReadTimeout: o.ReadTimeout, Receipts: receipts,
		NodeID: state.Identity.Name, Wall: state.Clock.Wall, Report: state.Report, AdmitStamp: c.horizon.Admit,
		Conflict: c.HotKeys.Conflict, Placeholder: placeholders.Add,
		Permit: state.Tenants.AwaitPermit, CheckInvariants: o.CheckInvariants, AlwaysLock: o.AlwaysLock,
		ClusterVersion: func() coord.ClusterVersion { return state.View().Topology.ClusterVersion() },
	}

	// The steps on records have their own Executor and Manager, which share no queue with requests, and have no records
	// themselves. So no call leads back to its caller.
	steps := kv.New(state, hints, keys)
	lockedSteps := txn.New(steps, locks)
	records := receipt.NewStore(lockedSteps, state.Tenants, receipt.Options{
		Lifetime: receipts, NodesDecide: c.nodesDecide, Uncounted: o.Responses != nil,
	})
	c.Records = records
	c.Idempotency = storename.New(state, o.stores(records, c.horizon))
	c.stores = upgrade.Stores{
		TTL: o.IdempotencyTTL, Overlap: o.IdempotencyTTL + o.WriteTimeout,
		PreviousPlace: o.PreviousPlace, Former: o.FormerRecords,
	}

	keys.Records = c.Idempotency
	keys.Nested = false
	c.KV = kv.New(state, hints, keys)
	locks.NewSpanReader = c.newSpanReader
	c.Locks = txn.New(c.KV, locks)
	c.Queries = &query.Runner{Cluster: state, Executor: c.KV, Settle: c.Locks.SettleUpTo}
	c.Indexes = query.Indexes{Cluster: state, IdempotencyTTL: o.IdempotencyTTL}
	c.Transactions = &unique.Enforcer{
		Transactions: c.Locks, Cluster: state, Queries: c.Queries, WriteTimeout: o.WriteTimeout,
	}
	c.Writes = &write.Writer{
		Cluster: state, HotKeys: c.HotKeys, Keys: c.KV, Transactions: c.Locks, Unique: c.Transactions,
		Records: records, Former: o.FormerRecords, Stores: c.Idempotency, AdmitStamp: c.horizon.Admit,
		WriteTimeout: o.WriteTimeout, DefaultLevel: o.DefaultLevel, IdempotencyTTL: o.IdempotencyTTL,
	}
	if o.Responses != nil {
		c.Writes.Place = o.IdempotencyPlace
		c.Writes.Responses = response.New(response.Options{
			Store: o.Responses, Acquire: c.Idempotency.Retire, Report: state.Report,
		})
	}
	c.Repairs = repair.New(state, c.KV, repair.Options{
		ReplicationFactors: state.Catalog().Reader().ReplicationFactors, Hints: o.Hints,
		Handoff: hints, RepairInterval: o.RepairInterval, CopyRate: o.CopyRate,
	})
	c.Queries.Readings = &reading.Service{
		Cluster: state, Keys: c.KV, Settle: c.Locks.SettleUpTo, RepairTenant: c.Repairs.RepairTenant,
		WriteTimeout: o.WriteTimeout, Claims: &c.Queries.Claims,
	}
	c.Unique = &unique.Declarer{
		Enforcer: c.Transactions, Indexes: c.Indexes, List: c.Keys, Repair: c.Repairs.RepairSpan,
	}
	sweeper := promises.New(state, promises.Options{
		Recover: c.KV.RecoverOnce, Elected: func() bool { return c.lease.held() },
	})
	c.Members = rebalance.New(state, c.KV, state.Catalog(), rebalance.Options{
		Checkpoints: o.Metadata, Promises: sweeper,
		CopyRate: o.CopyRate, CleanupDelay: o.CleanupDelay,
	})
	stripDelay := max(o.WriteTimeout, o.ReadTimeout) + o.MaxClockOffset
	c.collector = gc.New(state, o.Metadata, c.KV, c.Locks, gc.Options{
		Receipts:       receipts,
		StripDelay:     stripDelay,
		TombstoneGrace: o.TombstoneGrace, PurgeDelay: o.TenantTTL + o.WriteTimeout + coord.MessageLifetime,
	})
	c.Erasure = erase.New(state, erase.Options{
		Deadline: o.ErasureDeadline, StripDelay: stripDelay,
		Repair: c.Repairs.RepairAll, Purge: c.collector.Purge, Collect: c.collector.Collect,
	})
	c.Watches = watch.New(state, c.KV, c.Locks, o.TombstoneGrace)
	c.Backups = backup.New(state, c.KV, c.Locks, backup.Options{
		Metadata: o.Metadata, ReplicationFactors: state.Catalog().Reader().ReplicationFactors, Commit: txn.Commit,
		CopyRate: o.CopyRate, TombstoneGrace: o.TombstoneGrace, Promises: sweeper,
	})
	rebuilder := reindex.Rebuilder{Cluster: state, Enforce: c.Unique.Enforce}
	detector := isolation.New(state, o.Metadata, o.Events.Isolated)
	c.lease = &maintenanceLease{
		metadata: state.Catalog(), report: state.Report,
		unfit:   func() bool { return detector.Isolated() || state.Dormant() != nil },
		holder:  state.Identity.Writer().ID + "/" + rand.Text(),
		changes: taskGroup{tasks: []task{c.Members.Run, c.Erasure.Run, rebuilder.Run}},
		upkeep:  taskGroup{tasks: []task{c.Repairs.Run, c.collector.Run, sweeper.Run}},
	}

	running, stop := context.WithCancel(context.Background())
	c.stop = stop
	for _, run := range []task{
		state.Run, hints.Run, steps.Run, lockedSteps.Run, c.KV.Run, c.Locks.Run, c.Watches.Run,
		c.Backups.Run, detector.Run, c.lease.run, placeholders.Run,
		c.onceAwake(c.Idempotency.Run), c.onceAwake(c.horizon.Run), c.watchResponses,
	} {
		c.background.Go(func() { run(running) })
	}
	c.background.Go(func() { c.pollNodes(running, o.TopologyInterval) })
	return c, nil
}

// task is background work that runs until the context ends.
type task func(context.Context)

// onceAwake returns a task that does not begin while the cluster is dormant.
func (c *Coordinator) onceAwake(run task) task {
	return func(ctx context.Context) {
		if c.Cluster.AwaitAwake(ctx) {
			run(ctx)
		}
	}
}

func (c *Coordinator) nodesDecide() bool { return c.Cluster.View().Topology.NodesDecide() }

// watchResponses runs the cache of responses, if there is one, from when the nodes decide until ctx ends.
func (c *Coordinator) watchResponses(ctx context.Context) {
	if c.Writes.Responses == nil {
		return
	}
	for v := c.Cluster.View(); !v.Topology.NodesDecide(); v = c.Cluster.View() {
		select {
		case <-v.Superseded():
		case <-ctx.Done():
			return
		}
	}
	c.Writes.Responses.Run(ctx)
}

// Close rejects new operations, waits for the running operations or the end of ctx, and closes the replicas.
func (c *Coordinator) Close(ctx context.Context) error {
	if c.closed.Swap(true) {
		return nil
	}
	// Transactions end first, because releasing their locks needs further writes. Background work such as hinted
	// handoff stops last, because the remaining writes may leave hints.
	err := c.Locks.Drain(ctx)
	err = errors.Join(err, c.Cluster.InFlight.Drain(ctx))
	c.Writes.Close()
	c.Queries.Readings.Close()
	c.stop()
	c.background.Wait()
	return errors.Join(err, c.Cluster.Disconnect(), c.Cluster.Identity.Release())
}

// Keys lists a page of a tenant's keys.
func (c *Coordinator) Keys(ctx context.Context, m coord.Meter, req coord.KeysRequest) (coord.KeysPage, error) {
	if req.OneMoment {
		return c.Queries.Keys(ctx, m, req)
	}
	return c.KV.Keys(ctx, m, req, c.Locks)
}

// newSpanReader is txn.Options.NewSpanReader.
func (c *Coordinator) newSpanReader(m coord.Meter, tenant string, r coord.RangeAccess, ranges int) coord.SpanReader {
	if c.Cluster.View().Topology.ClusterVersion() < coord.ClusterVersion9 {
		scanner := rangescan.Scanner{Cluster: c.Cluster, Keys: c.KV}
		return &rangescan.Reader{Scanner: scanner, Meter: m, Tenant: tenant, Access: r, OtherRanges: ranges - 1}
	}
	return c.Queries.NewSpanReader(m, tenant, r)
}

// ReadsTogether reports whether Keys can serve the reads of named keys at a level, and so show one moment.
func (c *Coordinator) ReadsTogether(level coord.Level) bool {
	return cmp.Or(level, c.level) == coord.Quorum
}

// StampTime returns the time from which clients derive their stamps, or 0 if they should send none. It never waits.
func (c *Coordinator) StampTime() coord.Stamp {
	if c.level == coord.One { // A stamped key needs a quorum, which the cluster's clients have chosen to do without.
		return 0
	}
	return c.horizon.Time()
}

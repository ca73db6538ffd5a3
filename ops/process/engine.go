package process

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/backends"
	"github.com/pairdb/coordinator/backends/postgres"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/ops/internal/lasttopology"
	"github.com/pairdb/coordinator/ops/internal/telemetry/logging"
	"github.com/pairdb/coordinator/ops/internal/telemetry/tracing"
	"github.com/pairdb/coordinator/rpc/grpcapi"
	"github.com/pairdb/coordinator/rpc/storage"
)

// startEngine opens the embedded storage nodes, and starts the engine on the open stores.
func (c *coordinator) startEngine(ctx context.Context, k *core) error {
	if err := c.openEmbedded(k); err != nil {
		return err
	}
	clients, err := reachable(c.clients)
	if err != nil {
		return err
	}
	operators, err := reachable(c.operators)
	if err != nil {
		return err
	}
	options := c.cfg.Engine
	options.Identity = k.stores.Identity
	options.NodeID = c.cfg.NodeID
	options.Metadata = k.stores.Metadata
	options.Hints = k.stores.Metadata
	options.Responses = k.stores.Responses
	if k.stores.Records != nil {
		options.Idempotency = k.stores.Records
	}
	stores := storeOptions(k.cfg, c.guard, c.health, c.log)
	options.IdempotencyPlace = stores.Place()
	if k.stores.Previous != nil {
		options.PreviousIdempotency = k.stores.Previous
	}
	if stores.Previous != nil {
		options.PreviousPlace = stores.Previous.Place()
	}
	if store, ok := k.stores.Metadata.(*postgres.Store); ok {
		options.FormerRecords = store.FormerRecords()
	}
	options.RemoteStore = k.cfg.Metadata.Postgres != nil
	options.Tokens = c.guard.Tokens != nil
	options.Connect = c.connector(k)
	options.Discovery = k.discovery
	options.Version = Version()
	options.GRPCAddress = clients
	options.OpsAddress = operators
	options.Wall = k.wall
	options.Events = c.engineEvents(c.server)
	what := "open the metadata store"
	if len(options.Seeds)+len(options.LastTopology.Nodes) > 0 {
		what = "reach the metadata store or a majority of the storage nodes"
	}
	start := func() (*engine.Coordinator, error) { return c.newEngine(ctx, k, options) }
	k.engine, err = backends.Retry(ctx, waitingFor(c.health, c.log), what, start)
	if err != nil {
		return err
	}
	c.health.Opened()
	k.onCloseWithin(c.cfg.ShutdownTimeout, "engine", k.engine.Close)
	k.watch(k.engine.Cluster.Failed())
	return nil
}

// newEngine tries once to start the engine. A Postgres that refuses is an outage for a member of a cluster. A process
// that neither remembers nor finds a cluster has nothing to serve, and fails with the refusal.
func (c *coordinator) newEngine(ctx context.Context, k *core, options engine.Options) (*engine.Coordinator, error) {
	e, err := engine.New(ctx, options)
	if k.stores.Refusal == nil || ctx.Err() != nil || c.remembersCluster(ctx, k) {
		return e, err
	}
	refusal := fmt.Errorf("%w; only a member of a cluster starts without this store", k.stores.Refusal)
	switch {
	case backends.Transient(err):
		return nil, refusal
	case err == nil && len(e.Cluster.View().Members) == 0:
		return nil, errors.Join(refusal, e.Close(ctx))
	}
	return e, err
}

// remembersCluster reports whether the data directory has been a part of a cluster.
func (c *coordinator) remembersCluster(ctx context.Context, k *core) bool {
	if len(k.discovery.LastTopology.Nodes) > 0 {
		return true
	}
	if c.node == nil {
		return false
	}
	who, err := c.node.store.Describe(ctx)
	return err == nil && who.Epoch > 0
}

// connector returns the function with which the engine opens a storage node.
func (c *coordinator) connector(k *core) func(coord.StorageNode) (coord.Replica, error) {
	remote := storage.Options{
		TLS: c.guard.Storage, Messages: &c.messages, Process: c.rollCalls.Process, Connected: c.rollCalls.Connected,
	}
	if c.node != nil {
		remote.Local = c.node.server
	}
	if c.traces != nil {
		remote.StatsHandler = c.traces.ClientHandler()
		remote.Observed = tracing.Sampled
	}
	return func(n coord.StorageNode) (coord.Replica, error) { return k.nodes.connect(n, remote) }
}

// discovery returns what the configuration and the data directory say about the storage nodes.
func (c *coordinator) discovery(k *core) engine.Discovery {
	d := engine.Discovery{Seeds: c.cfg.StorageNodes}
	for _, id := range embeddedIDs(k.cfg) {
		node := coord.StorageNode{ID: id, Host: coord.EmbeddedHost, VirtualNodes: c.cfg.VirtualNodes}
		d.Embedded = append(d.Embedded, node)
	}
	if k.cfg.Metadata.Postgres == nil || k.cfg.DataDir == "" { // A process with SQLite never starts without the store.
		return d
	}
	owner := lasttopology.Owner{Store: k.cfg.Metadata.Postgres.Options().Place(), Address: c.addresses.GRPC}
	file, last := lasttopology.Open(k.cfg.DataDir, owner, func(err error) {
		c.log.Warn("the last topology is not kept, so a start without the metadata store needs storage_node blocks",
			"error", err)
	})
	k.onClose("last topology", file.Close)
	d.LastTopology = last
	d.KeepTopology = file.Keep
	return d
}

// startFirstCore starts the engine and registers the storage nodes of the configuration. The
// process is ready afterwards.
func (c *coordinator) startFirstCore(ctx context.Context, k *core) error {
	measureStores(c.metrics, func() *backends.Stores { return &c.core.Load().stores })
	measureMessages(&c.metrics.Page, "coordinator", &c.messages)
	if err := c.startEngine(ctx, k); err != nil {
		return err
	}
	c.metrics.ReportStatus(func() coord.Status { return c.core.Load().engine.Status(context.Background()) })
	c.metrics.Engine(func() coord.Counters { return c.core.Load().engine.Counters() })
	c.metrics.Migrations(func() (coord.MigrationState, bool) { return c.core.Load().engine.Members.RunningMigration() })
	c.attachConsole(k.engine)
	if err := c.registerSoon(ctx, k); err != nil {
		return err
	}
	k.engine.Cluster.AwaitNodes(ctx)
	if c.guard.Tokens != nil {
		k.engine.Cluster.Revocations().Load(ctx)
	}
	c.use(k)
	c.health.RingLoaded()
	return nil
}

// registerSoon calls register. An unavailable store or a silent node does not delay the start, and the attempts
// continue in the background: the next process may start only after this one,
// and the command "recover" needs a running coordinator.
func (c *coordinator) registerSoon(ctx context.Context, k *core) error {
	err := k.engine.Cluster.Catalog().Stats().NotFounded
	if k.engine.Cluster.Identity.Provisional() && len(k.engine.Cluster.View().Members) > 0 {
		err = coord.ErrMetadataUnavailable
	} else if err == nil {
		err = c.register(ctx, k)
	}
	switch {
	case errors.Is(err, coord.ErrNotFounded):
		c.log.Warn("starting without storage nodes, until all nodes of the configuration have responded", "error", err)
	case errors.Is(err, coord.ErrUnverified):
		c.log.Warn("the storage nodes of the configuration are not registered yet", "error", err)
	case errors.Is(err, coord.ErrMetadataUnavailable) && ctx.Err() == nil:
		c.log.Warn("starting without the metadata store; tenants and nodes cannot be changed until it is back",
			"error", err)
	default:
		return err
	}
	k.background(func(later context.Context) {
		register := func() (struct{}, error) { return struct{}{}, c.register(later, k) }
		_, err := backends.Retry(later, func(string, error) {}, "register storage nodes", register)
		if errors.Is(err, coord.ErrWrongCluster) {
			c.fail(err)
		} else if err != nil && later.Err() == nil {
			c.log.Error("the storage nodes of the configuration are not registered", "error", err)
		}
	})
	return nil
}

// engineEvents returns callbacks that count the engine's events, and log the events that an operator needs.
func (c *coordinator) engineEvents(server *grpcapi.Server) coord.Events {
	e := c.metrics.Events()
	count := e.Conflict
	e.Conflict = func(tenant, key string, winner, loser coord.Head) {
		count(tenant, key, winner, loser)
		if c.log.IsDebug() {
			c.log.Debug("conflict", "tenant_id", tenant, "key", key, "winner", winner.String(), "loser", loser.String())
		}
	}
	e.ClockCorrected = func(by time.Duration) {
		if by == 0 {
			c.log.Info("the clock agrees with the median clock of the storage nodes again")
		} else {
			c.log.Warn("the clock differs from the median clock of the storage nodes and is corrected; "+
				"check the time synchronisation of this machine",
				"by", by.String())
		}
	}
	e.Renamed = func(id string) {
		c.log.Warn(
			"this coordinator has taken a new node id, because its id was provisional or another process holds it",
			"node_id", id)
	}
	e.ZoneEmpty = func(others []string) {
		c.log.Warn("no storage node is in the zone of this coordinator, so no replica counts as near",
			"zone", c.cfg.Engine.Zone, "zones_of_nodes", others)
	}
	e.MetadataRestored = func(r coord.Recovery) {
		what := "the metadata store had gone back in time, and was restored from the storage nodes"
		if r.StoredEpoch == 0 {
			what = "the metadata store was empty, and was filled from the storage nodes"
		}
		c.log.Warn(what, "stored_epoch", r.StoredEpoch, "epoch", r.Epoch,
			"tenants", r.Tenants, "deletions", r.Deletions)
	}
	e.Isolated = func(isolated bool) {
		c.health.Isolated(isolated)
		if isolated {
			server.NotReady()
			c.log.Warn("this coordinator reaches no majority of the storage nodes, but another one does; " +
				"it is not ready, and leaves the maintenance to others")
		} else {
			server.Ready()
			c.log.Info("this coordinator is no longer known to be isolated, and is ready again")
		}
	}
	countFailure := e.Background
	logFailure := logging.Background(c.log)
	e.Background = func(what string, err error) {
		if what == panics.Work {
			c.reportPanic(err)
			return
		}
		countFailure(what, err)
		if what == coord.InvariantWork {
			c.log.Error("a check of the coordinator's own state has failed; this is a bug", "error", err)
			return
		}
		logFailure(what, err)
	}
	return e
}

// register adds the embedded and the configured storage nodes to the cluster. In dev mode, register also creates
// the tenant "default".
func (c *coordinator) register(ctx context.Context, k *core) error {
	for attempt := 1; ; attempt++ {
		// Embedded nodes are never unreachable, but can respond too late on an overloaded machine.
		err := c.tryToRegister(ctx, k)
		if len(k.nodes) == 0 || !errors.Is(err, coord.ErrNoQuorum) || attempt == registerAttempts || ctx.Err() != nil {
			return err
		}
		c.log.Warn("the embedded storage nodes are slow; trying again", "error", err)
	}
}

// registerAttempts bounds the start of a process whose embedded nodes are broken.
const registerAttempts = 20

func (c *coordinator) tryToRegister(ctx context.Context, k *core) error {
	ours := func(t *coord.Topology) error { return k.checkEmbedded(ctx, t) }
	for _, n := range k.discovery.Embedded {
		_, err := k.engine.Members.AddNodeIf(ctx, n, ours)
		if errors.Is(err, coord.ErrNodeInUse) || errors.Is(err, coord.ErrDiverged) || errors.Is(err, coord.ErrFenced) {
			if k.recoverEmbedded(ctx) {
				_, err = k.engine.Members.AddNodeIf(ctx, n, ours)
			} else if errors.Is(err, coord.ErrNodeInUse) && k.engine.Cluster.View().Topology.Version == 0 {
				err = fmt.Errorf("%w: %w", coord.ErrFenced, err) // The command "recover" needs a running coordinator.
			}
		}
		if err != nil {
			return fmt.Errorf("register embedded storage node %s: %w", n.ID, err)
		}
	}
	if len(k.nodes) > 0 && k.cfg.Metadata.Postgres != nil { // Only Postgres can be shared with a copy of the directory.
		state := k.engine.Cluster
		err := state.Ownership.MayMove(ctx, &state.View().Topology, k.discovery.Embedded[0])
		if errors.Is(err, coord.ErrWrongCluster) {
			return err
		}
	}
	if c.dev && !c.inMemory && len(k.nodes) > 0 {
		if err := k.wakeDev(ctx); err != nil {
			return err
		}
		// Dev mode accepts a data directory that was restored from an outdated copy.
		if _, err := k.engine.Members.AcceptOlder(ctx, slices.Collect(maps.Keys(k.nodes))); err != nil &&
			!errors.Is(err, coord.ErrUnconfirmed) {
			return fmt.Errorf("accept the disks of embedded storage nodes: %w", err)
		}
		k.upgradeDev(ctx) // A disk that is not accepted yet would block it.
	}
	for _, n := range c.cfg.StorageNodes {
		member, err := k.engine.Members.RegisterNode(ctx, n)
		if errors.Is(err, coord.ErrDiverged) {
			// The metadata store contradicts the storage nodes. The start continues, because the remedy,
			// the command "recover", needs a running coordinator.
			c.log.Error("the storage nodes of the configuration are not registered", "error", err)
			break
		}
		if err != nil {
			return fmt.Errorf("register storage node %s: %w", n.ID, err)
		}
		if !member {
			c.log.Warn("a storage node of the configuration was removed from the cluster and stays removed; "+
				"add it again with: coordinator node add",
				"node_id", n.ID)
		}
	}
	c.warnOfIgnoredSettings(k)
	if !c.dev {
		return nil
	}
	return k.createDevTenant(ctx)
}

// warnOfIgnoredSettings logs where the configuration differs from a registered node, which it does not change.
func (c *coordinator) warnOfIgnoredSettings(k *core) {
	t := &k.engine.Cluster.View().Topology
	for _, configured := range slices.Concat(k.discovery.Embedded, c.cfg.StorageNodes) {
		member := t.Node(configured.ID)
		if member == nil {
			continue
		}
		if member.VirtualNodes != configured.VirtualNodes {
			c.log.Warn("virtual_nodes has no effect on a member; remove the node, and then add it again",
				"node_id", member.ID, "configured", configured.VirtualNodes, "registered", member.VirtualNodes)
		}
		// The node of this process reports its new address by itself.
		own := c.cfg.OwnNode != nil && c.cfg.OwnNode.ID == member.ID
		if !own && member.Address() != configured.Address() {
			c.log.Warn("a storage_node block does not change a member's address; if the node has moved"+
				" and does not join by itself, run: coordinator node add",
				"node_id", member.ID, "configured", configured.Address(), "registered", member.Address())
		}
	}
}

package process

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/backends"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/internal/telemetry/metrics"
	"github.com/pairdb/coordinator/rpc/api"
	"github.com/pairdb/coordinator/rpc/storage"
)

// startEngine opens the embedded storage nodes, and starts the engine on the open stores.
func (c *coordinator) startEngine(ctx context.Context, k *core) error {
	if err := c.openEmbedded(k); err != nil {
		return err
	}
	remote := storage.Options{TLS: c.guard.Storage, Messages: &c.messages}
	if c.traces != nil {
		remote.StatsHandler = c.traces.ClientHandler()
	}
	c.health.Opened()
	clients, err := reachable(c.clients)
	if err != nil {
		return err
	}
	operators, err := reachable(c.operators)
	if err != nil {
		return err
	}
	options := c.cfg.Engine
	options.Identity, options.AutoNodeID = k.stores.Identity, c.cfg.NodeID == coord.AutoNodeID
	options.Metadata, options.Hints = k.stores.Metadata, k.stores.Metadata
	options.Idempotency, options.Migrate = k.stores.Watched, k.stores.Migrate
	options.Connect = func(n coord.StorageNode) (coord.Replica, error) { return k.nodes.connect(n, remote) }
	options.Version, options.GRPCAddress, options.OpsAddress = Version(), clients, operators
	options.Wall, options.Events = k.wall, c.engineEvents(c.server)
	// The start is retried, because the metadata store may have become unreachable after openStores.
	k.engine, err = backends.Retry(ctx, waitingFor(c.health, c.log), "load the topology", func() (*engine.Coordinator, error) { return engine.New(ctx, options) })
	if err != nil {
		return err
	}
	k.onCloseWithin(c.cfg.ShutdownTimeout, "engine", k.engine.Close)
	k.watch(k.engine.Cluster.Failed())
	return nil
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
	c.metrics.Migrations(c.runningMigrations)
	c.attachConsole(k.engine)
	register := func() (struct{}, error) { return struct{}{}, c.register(ctx, k) }
	if _, err := backends.Retry(ctx, waitingFor(c.health, c.log), "register storage nodes", register); err != nil {
		return err
	}
	k.engine.Cluster.AwaitNodes(ctx)
	c.use(k)
	c.health.RingLoaded()
	return nil
}

// engineEvents returns callbacks that count the engine's events, and log the events that an operator needs.
func (c *coordinator) engineEvents(server *api.Server) coord.Events {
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
			c.log.Warn("the clock differs from the median clock of the storage nodes and is corrected; check the time synchronisation of this machine", "by", by.String())
		}
	}
	e.Renamed = func(id string) {
		c.log.Warn("another process holds the node id, so this coordinator has taken another one", "node_id", id)
	}
	e.ZoneEmpty = func(others []string) {
		c.log.Warn("no storage node is in the zone of this coordinator, so no replica counts as near", "zone", c.cfg.Engine.Zone, "zones_of_nodes", others)
	}
	e.MetadataRestored = func(r coord.Recovery) {
		c.log.Warn("the metadata store had gone back in time, and was restored from the storage nodes",
			"stored_epoch", r.StoredEpoch, "epoch", r.Epoch, "tenants", r.Tenants, "deletions", r.Deletions)
	}
	e.Isolated = func(isolated bool) {
		if c.health.Isolated(isolated); isolated {
			server.NotReady()
			c.log.Warn("this coordinator reaches no majority of the storage nodes, but another one does; it is not ready, and leaves the maintenance to others")
		} else {
			server.Ready()
			c.log.Info("this coordinator is no longer known to be isolated, and is ready again")
		}
	}
	e.Background = func(what string, err error) { c.log.Warn("background work failed", "what", what, "error", err) }
	return e
}

// runningMigrations returns the topology change in progress, if any. The engine must have started.
func (c *coordinator) runningMigrations() []metrics.Migration {
	m, ok := c.core.Load().engine.Members.RunningMigration()
	if !ok {
		return nil
	}
	return []metrics.Migration{{ID: m.ID, Type: m.Kind.Type(), Moved: m.Keys, Keys: m.Total}}
}

// register adds the embedded and the configured storage nodes to the cluster. In dev mode, register also creates
// the tenant "default".
func (c *coordinator) register(ctx context.Context, k *core) error {
	var embedded []coord.StorageNode
	for _, id := range embeddedIDs(k.cfg) {
		embedded = append(embedded, coord.StorageNode{ID: id, Host: embeddedHost, VirtualNodes: c.cfg.VirtualNodes})
	}
	for _, n := range embedded {
		_, err := k.engine.Members.AddNode(ctx, n)
		if errors.Is(err, coord.ErrNodeInUse) || errors.Is(err, coord.ErrDiverged) { // The metadata store contradicts the embedded nodes, so its topology is rebuilt from the nodes automatically.
			if _, failed := k.engine.Cluster.Recover(ctx, embedded, false); failed == nil {
				_, err = k.engine.Members.AddNode(ctx, n)
			}
		}
		if err != nil {
			return fmt.Errorf("register embedded storage node %s: %w", n.ID, err)
		}
	}
	if c.dev && !c.inMemory && len(k.nodes) > 0 { // Dev mode accepts a data directory that was restored from an outdated copy.
		if _, err := k.engine.Members.AcceptOlder(ctx, slices.Collect(maps.Keys(k.nodes))); err != nil {
			return fmt.Errorf("accept the disks of embedded storage nodes: %w", err)
		}
	}
	for _, n := range c.cfg.StorageNodes {
		member, err := k.engine.Members.RegisterNode(ctx, n)
		if errors.Is(err, coord.ErrDiverged) { // The metadata store contradicts the storage nodes. The start continues, because the remedy, the command "recover", needs a running coordinator.
			c.log.Error("the storage nodes of the configuration are not registered", "error", err)
			break
		}
		if err != nil {
			return fmt.Errorf("register storage node %s: %w", n.ID, err)
		}
		if !member {
			c.log.Warn("a storage node of the configuration was removed from the cluster and stays removed; add it again with: coordinator node add", "node_id", n.ID)
		}
	}
	if !c.dev {
		return nil
	}
	return k.createDevTenant(ctx)
}

package process

import (
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/backends"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/console"
	"github.com/pairdb/coordinator/ops/internal/faults"
	"github.com/pairdb/coordinator/ops/internal/wiring"
	"github.com/pairdb/coordinator/rpc/entry/admin"
)

// core holds the stateful components of a coordinator: the stores, the embedded storage nodes and the engine.
// In dev mode, a reset replaces the core while the clients stay connected.
type core struct {
	*scope
	cfg       *config.Config
	faults    *faults.Injector // faults is nil outside dev mode.
	wall      func() time.Time
	stores    backends.Stores
	nodes     embedded
	discovery engine.Discovery
	engine    *engine.Coordinator
	admin     *admin.Engine
}

// newCore returns a holder for stores, embedded nodes and engine, none open yet, with files in cfg's data directory.
func (c *coordinator) newCore(cfg *config.Config) *core {
	k := &core{scope: newScope(c.log, c.fail), cfg: cfg, wall: time.Now}
	if c.dev {
		k.faults = faults.New(embeddedIDs(cfg))
		k.wall = k.faults.Wall
	}
	return k
}

// openStores opens the metadata and idempotency stores, and waits while a store does not respond.
// opening receives the health check of each store.
func (c *coordinator) openStores(
	ctx context.Context, k *core, opening func(store string, ping func(context.Context) error),
) error {
	k.onClose("stores", k.stores.Close)
	options := storeOptions(k.cfg, c.guard, c.health, c.log)
	options.Opening = opening
	options.Wall = k.wall
	options.InMemory = c.inMemory
	k.discovery = c.discovery(k)
	options.Admit = func(store coord.Metadata) error { return c.admit(ctx, k, store) }
	if options.Postgres != nil {
		address, err := reachable(c.clients)
		if err != nil {
			return err
		}
		options.Postgres.Address = address
	}
	if options.Badger != nil {
		options.Badger.AcceptOlder = c.dev // Dev mode accepts a data directory that was restored from an outdated copy.
	}
	return k.stores.Open(ctx, options)
}

// use directs requests, the console and the metrics to the stores and the engine in k. The engine must have started.
func (c *coordinator) use(k *core) {
	served := wiring.Gate(k.engine)
	if k.faults != nil {
		served = k.faults.Engine(served)
		k.onClose("faults", func() error { k.faults.Close(); return nil })
	}
	if k.faults != nil && disposable(c.configured) {
		served.StampTime = nil // A test may advance the clocks, which would make the next stamp of every client late.
	}
	k.admin = wiring.Admin(k.engine, served)
	c.core.Store(k)
	c.attachConsole(k.engine)
	c.health.DormantIf(k.engine.Cluster.Dormant)
	c.gate.Open(served)
}

func (c *coordinator) attachConsole(e *engine.Coordinator) {
	if c.guard.Tokens != nil {
		c.guard.Tokens.Obey(e.Cluster.Revocations())
	}
	c.judge.engine.Store(e)
	c.console.Attach(&console.Engine{
		Status: e, Replicas: e.KV, Cluster: e.Cluster, Migrations: e.Members,
		Read: e.Locks.Read, Watch: e.Watches.Watch, Tenants: e.Tenants.Tenants,
	})
}

// closeCore waits for a reset in progress, and closes the current engine, embedded nodes and stores.
func (c *coordinator) closeCore() error {
	c.replacing.Lock()
	defer c.replacing.Unlock()
	return c.core.Load().close(nil)
}

// replaceCore opens new, empty stores and a new engine, and then closes the previous ones.
// The caller holds c.replacing.
func (c *coordinator) replaceCore(cfg *config.Config) error {
	ctx, cancel := context.WithTimeout(context.Background(), cfg.ShutdownTimeout)
	defer cancel()
	old := c.core.Load()
	k := c.newCore(cfg)
	pings := map[string]func(context.Context) error{}
	err := c.openStores(ctx, k, func(store string, ping func(context.Context) error) { pings[store] = ping })
	if err == nil {
		err = c.startEngine(ctx, k)
	}
	if err == nil {
		err = c.register(ctx, k)
	}
	if err != nil {
		return fmt.Errorf("open an empty cluster: %w", k.close(err))
	}
	c.use(k)
	for store, ping := range pings {
		c.health.Check(store, ping)
	}
	return old.close(nil)
}

package process

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"

	"github.com/pairdb/coordinator/backends"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/console"
	"github.com/pairdb/coordinator/ops/internal/telemetry/logging"
	"github.com/pairdb/coordinator/ops/internal/telemetry/metrics"
	"github.com/pairdb/coordinator/ops/internal/telemetry/tracing"
	"github.com/pairdb/coordinator/rpc/api"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/web"
)

// coordinator is a coordinator's process. Its fields are set in this order.
type coordinator struct {
	*process
	cfg                *config.Config
	clients, operators net.Addr // where it listens
	dev                bool
	guard              *guard
	metrics            *metrics.Set
	requests           *requestLog
	traces             *tracing.Tracing // nil: nothing is traced
	gate               *entry.Gate      // it rejects requests until the engine is ready
	console            *console.Console
	stores             *backends.Stores
	nodes              embedded
	engine             *engine.Coordinator
}

// RunCoordinator runs a coordinator until ctx ends, and then lets its requests
// end. In dev mode it prints its addresses to stdout.
func RunCoordinator(ctx context.Context, source config.Source, stdout, stderr io.Writer) error {
	cfg, err := config.Load(source)
	if err != nil {
		return err
	}
	log, err := logging.New(logging.Options{Level: cfg.Logging.Level, Format: cfg.Logging.Format, Output: stderr})
	if err != nil {
		return err
	}
	limitMemory(log)
	c := &coordinator{process: newProcess(log), cfg: cfg, dev: source.Dev}
	return c.close(c.start(c.handleSignals(ctx, c.dev), stdout))
}

// start opens everything in the order in which it is needed, and serves.
func (c *coordinator) start(ctx context.Context, stdout io.Writer) error {
	if err := c.makeDataDir(); err != nil {
		return err
	}
	for _, warning := range c.cfg.Warnings {
		c.log.Warn(warning)
	}
	clients, err := c.listen(c.cfg.Server.Listen, "-listen")
	if err != nil {
		return err
	}
	operators, err := c.listen(c.cfg.Metrics.Listen, "-ops-listen")
	if err != nil {
		return err
	}
	others, err := c.listenOthers()
	if err != nil {
		return err
	}
	c.clients, c.operators = clients.Addr(), operators.Addr()
	if c.guard, err = openGuard(c.cfg, c.reloads()); err != nil {
		return err
	}
	c.protect(c.guard)
	c.metrics = metrics.New(Version(), Commit())
	c.measureHealth(&c.metrics.Page, "coordinator")
	c.metrics.Rejections(&c.rejections)
	c.requests = &requestLog{metrics: c.metrics, recent: new(console.Requests), log: logging.NewRequests(c.log)}
	if c.traces, err = c.trace(c.cfg.Tracing, "coordinator", c.cfg.NodeID, c.guard.Traces, &c.metrics.Page, c.cfg.Server.ShutdownTimeout); err != nil {
		return err
	}
	if c.gate, err = entry.New(c.requestOptions()); err != nil {
		return err
	}
	c.console = console.New(console.Options{
		Version: Version(), Metrics: c.metrics, Health: c.health, Requests: c.requests.recent, Rejections: &c.rejections,
		Stores: products(c.cfg), TenantLimits: coord.TenantLimits(c.cfg.Limits.Tenant), TraceMessage: api.TraceMessage,
		Authorize: c.authorizeOperator(), ShowKeys: c.dev, Insecure: c.cfg.Insecure && (c.cfg.Auth == nil || c.cfg.Server.TLS == nil),
	})
	c.serveOps(operators, c.opsOptions())
	server, err := c.serveClients(clients)
	if err != nil {
		return err
	}
	stopOthers, err := c.serveOthers(others)
	if err != nil {
		return err
	}
	if err := c.openStores(ctx); err != nil {
		if ctx.Err() != nil {
			c.log.Info("shutdown requested during startup", "waited_for", err)
			return nil
		}
		return err
	}
	if err := c.startEngine(ctx, server); err != nil {
		return err
	}
	server.Ready()
	where := []any{"node_id", c.stores.Identity.Writer.ID, "grpc", clients.Addr().String(), "ops", operators.Addr().String(), "version", Version()}
	if others.redis != nil {
		where = append(where, "redis", others.redis.Addr().String())
	}
	if others.http != nil {
		where = append(where, "http", others.http.Addr().String())
	}
	c.log.Info("serving", where...)
	if c.dev {
		banner(stdout, clients.Addr().String(), operators.Addr().String(), c.cfg.DataDir, others)
	}
	return c.run(ctx, c.cfg.Server.ShutdownTimeout, func(ctx context.Context) error {
		return errors.Join(server.Stop(ctx), stopOthers(ctx))
	})
}

// makeDataDir makes a temporary data directory in dev mode, if none was chosen.
func (c *coordinator) makeDataDir() error {
	if !c.dev || c.cfg.DataDir != "" {
		return nil
	}
	dir, err := os.MkdirTemp("", "coordinator-dev-")
	if err != nil {
		return fmt.Errorf("make a temporary data directory: %w", err)
	}
	c.onClose("temporary data directory", func() error { return os.RemoveAll(dir) })
	c.cfg = c.cfg.InDataDir(dir)
	return nil
}

// authorizeOperator returns the check of requests for the console and for profiles.
// Without authentication, only processes on this machine may use them.
func (c *coordinator) authorizeOperator() func(http.Handler) http.Handler {
	switch {
	case c.gate.NeedsTokens():
		return func(next http.Handler) http.Handler { return web.Operators(c.gate, next) }
	case c.cfg.Insecure || config.IsLoopback(c.cfg.Metrics.Listen):
		return nil
	}
	closed := &entry.Failure{Code: entry.PermissionDenied, Message: "forbidden: a non-loopback address requires a token; configure auth, or listen on 127.0.0.1"}
	return func(http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { web.RejectOperator(w, r, closed) })
	}
}

func (c *coordinator) opsOptions() opsOptions {
	o := opsOptions{
		Title: "PairDB coordinator " + c.cfg.NodeID, Console: c.console, OnShutdown: c.console.Close, PProf: c.cfg.Metrics.PProf,
		Browsers: opsPolicy(c.cfg.Metrics.Listen, c.cfg.Metrics.Path, c.cfg.AllowedHosts), Rejections: c.gate.Rejections(),
	}
	if !config.IsLoopback(c.cfg.Metrics.Listen) {
		o.AuthorizePProf = c.authorizeOperator()
		o.Browsers.Tokens = o.AuthorizePProf != nil
	}
	if c.cfg.Metrics.Enabled {
		o.Metrics, o.MetricsPath = c.metrics, c.cfg.Metrics.Path
	}
	return o
}

// serveClients starts the gRPC server. The gate rejects requests until the engine
// is ready, so that clients learn at once why they have to wait.
func (c *coordinator) serveClients(l net.Listener) (*api.Server, error) {
	measureLimits(c.metrics, c.gate.Limiter())
	o := api.Options{Gate: c.gate, Version: Version(), Stores: c.storeStatus, TLS: c.guard.Clients, MaxConnections: c.maxConnections(c.cfg.Server.MaxConnections)}
	if c.traces != nil {
		o.Spans = c.traces.Handler()
	}
	server, err := api.New(o)
	if err != nil {
		return nil, err
	}
	measureServer(c.metrics, server)
	c.serve(func() error { return server.Serve(l) })
	c.onCloseWithin(c.cfg.Server.ShutdownTimeout, "gRPC server", server.Stop) // for a start that fails
	return server, nil
}

// openStores opens the metadata and idempotency stores. It waits for stores that
// do not respond.
func (c *coordinator) openStores(ctx context.Context) error {
	c.stores = new(backends.Stores)
	c.onClose("stores", c.stores.Close)
	options := storeOptions(c.cfg, c.guard, c.health, c.log)
	if options.Badger != nil {
		options.Badger.AcceptOlder = c.dev // the data directory may be a copy
	}
	if err := c.stores.Open(ctx, options); err != nil {
		return err
	}
	measureStores(c.metrics, c.stores)
	return nil
}

// requestOptions apply to client requests of all protocols.
func (c *coordinator) requestOptions() entry.Options {
	o := entry.Options{
		Starting:     func() string { _, reason := c.health.Ready(); return reason },
		Auth:         c.guard.Tokens,
		DefaultLevel: c.cfg.Consistency.DefaultLevel,
		MaxValue:     c.cfg.Limits.MaxValueBytes,
		ReadTimeout:  c.cfg.Server.ReadTimeout,
		WriteTimeout: c.cfg.Server.WriteTimeout,
		MaxInFlight:  c.cfg.Limits.MaxInFlight,
		MaxHeldBytes: int64(c.cfg.Limits.MaxHeldBytes),
		MaxTenants:   c.cfg.Cache.MaxSize,
		TenantLimits: coord.TenantLimits(c.cfg.Limits.Tenant),
		Rejections:   &c.rejections,
		Warn:         c.log.Warn,
		Audit:        c.audit,
		Observe:      c.requests.observe,
	}
	if c.traces != nil {
		o.Tracing = c.traces
	}
	return o
}

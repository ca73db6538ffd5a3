package process

import (
	"context"
	"errors"
	"net"
	"syscall"

	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/rpc/http"
	"github.com/pairdb/coordinator/rpc/redis"
)

// others holds the listeners for Redis and HTTP clients. The listener of a protocol that is not served is nil.
type others struct{ redis, http net.Listener }

func (o others) count() (n int) {
	for _, l := range []net.Listener{o.redis, o.http} {
		if l != nil {
			n++
		}
	}
	return n
}

func (c *coordinator) listenOthers() (o others, err error) {
	if o.redis, err = c.listenOther(c.cfg.Redis.Listen, config.DevRedis, "-redis-listen"); err == nil {
		o.http, err = c.listenOther(c.cfg.HTTP.Listen, config.DevHTTP, "-http-listen")
	}
	return o, err
}

// listenOther opens a listener for Redis or HTTP clients, unless the address is empty. In dev mode, a free port is
// opened instead if the address is the default (the argument dev) and is in use.
func (c *coordinator) listenOther(address, dev, flag string) (net.Listener, error) {
	if address == "" {
		return nil, nil
	}
	l, err := c.listen(address, flag)
	if c.dev && address == dev && errors.Is(err, syscall.EADDRINUSE) {
		return c.listen("127.0.0.1:0", flag)
	}
	return l, err
}

// serveOthers starts the Redis and HTTP servers, which share one entry.Gate with gRPC. The returned function stops
// both servers, and is to be called after the requests in flight have ended. The HTTP API exists even without a
// listener, because the console needs it.
func (c *coordinator) serveOthers(
	o others, connections int,
) (api *http.Server, stop func(context.Context) error, err error) {
	var stops []func(context.Context) error
	if o.redis != nil {
		server, err := redis.New(redis.Options{
			Gate: c.gate, Version: Version(), Secure: c.guard.Redis, MaxConnections: connections,
			MaxMembers: c.cfg.Gate.MaxMembers, NoScripts: !c.cfg.RedisScripts,
		})
		if err != nil {
			return nil, nil, err
		}
		c.metrics.Gauge("coordinator_redis_connections", "Open connections of Redis clients.",
			func() float64 { return float64(server.Connections()) })
		c.metrics.Outcomes("coordinator_redis_scripts_total", "Calls of Lua scripts by outcome.", server.Scripts)
		c.serve(func() error { return server.Serve(o.redis) })
		stops = append(stops, server.Stop)
	}
	options := http.Options{
		Gate: c.gate, Admin: c.admin, Version: Version(), Secure: c.guard.HTTP, MaxConnections: connections,
		Live: c.health.ServeLive, Ready: c.health.ServeReady,
		Hosts: c.cfg.AllowedHosts, Exposed: !config.IsLoopback(c.cfg.HTTP.Listen),
	}
	if c.traces != nil {
		options.Tracing = c.traces
	}
	if api, err = http.New(options); err != nil {
		return nil, nil, err
	}
	if o.http != nil {
		c.metrics.Gauge("coordinator_http_connections", "Open connections of HTTP clients.",
			func() float64 { return float64(api.Connections()) })
		c.serve(func() error { return api.Serve(o.http) })
		stops = append(stops, api.Stop)
	}
	return api, func(ctx context.Context) error {
		var errs []error
		for _, stop := range stops {
			errs = append(errs, stop(ctx))
		}
		return errors.Join(errs...)
	}, nil
}

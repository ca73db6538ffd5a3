package redis

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	driver "github.com/redis/go-redis/v9"

	"github.com/pairdb/coordinator/coord"
)

// Responses implements coord.Responses with GET and SET, whatever the server's settings. Each call is one pipeline.
type Responses struct {
	opts       Options
	client     client
	roundTrips atomic.Uint64
}

// OpenResponses returns a store without waiting for the server. Calls fail until the server responds.
func OpenResponses(opts Options) (*Responses, error) {
	opts.setDefaults()
	if err := opts.check(); err != nil {
		return nil, fmt.Errorf("open idempotency store in Redis: %w", err)
	}
	quiet()
	return &Responses{opts: opts, client: newRetryingClient(&opts)}, nil
}

// Get implements coord.Responses.
func (r *Responses) Get(ctx context.Context, names []string) ([][]byte, error) {
	commands := make([][]any, len(names))
	for i, name := range names {
		commands[i] = []any{"get", r.opts.KeyPrefix + name}
	}

	values := make([][]byte, len(names))
	for i, response := range r.send(ctx, commands) {
		reply, err := response.Result()
		if err != nil && !errors.Is(err, driver.Nil) {
			return nil, r.unavailable("get a response", err)
		}
		if value, found := reply.(string); found {
			values[i] = []byte(value)
		}
	}
	return values, nil
}

// Put implements coord.Responses.
func (r *Responses) Put(ctx context.Context, entries []coord.ResponseEntry) error {
	commands := make([][]any, len(entries))
	for i, entry := range entries {
		commands[i] = []any{"set", r.opts.KeyPrefix + entry.Name, entry.Value, "px", milliseconds(r.opts.TTL)}
	}

	for _, response := range r.send(ctx, commands) {
		if _, err := response.Result(); err != nil {
			return r.unavailable("put a response", err)
		}
	}
	return nil
}

func (r *Responses) send(ctx context.Context, commands [][]any) []response {
	ctx, cancel := context.WithTimeout(ctx, r.opts.Timeout)
	defer cancel()
	r.roundTrips.Add(1)
	return r.client.pipeline(ctx, commands)
}

// RoundTrips counts the calls of Get and Put.
func (r *Responses) RoundTrips() uint64 { return r.roundTrips.Load() }

// Ping implements coord.Responses. In a cluster every primary must respond.
func (r *Responses) Ping(ctx context.Context) error { return r.ping(ctx, r.client) }

// TryConnection is like Ping on new connections. Those of the pool outlive their credentials.
func (r *Responses) TryConnection(ctx context.Context) error {
	opts := r.opts
	opts.MinIdleConns = 0
	fresh := newRetryingClient(&opts)
	defer fresh.Close()
	return r.ping(ctx, fresh)
}

func (r *Responses) ping(ctx context.Context, c client) error {
	ctx, cancel := context.WithTimeout(ctx, r.opts.Timeout)
	defer cancel()
	if err := c.ping(ctx); err != nil && !driver.IsPermissionError(err) { // The user needs only GET and SET.
		return r.unavailable("ping", err)
	}
	return nil
}

func (r *Responses) unavailable(what string, err error) error {
	where := strings.Join(r.opts.Addresses, ",")
	return fmt.Errorf("%w: %s (Redis at %s): %w", coord.ErrIdempotencyUnavailable, what, where, err)
}

// Close implements coord.Responses.
func (r *Responses) Close() error {
	if err := r.client.Close(); err != nil {
		return fmt.Errorf("close idempotency store in Redis: %w", err)
	}
	return nil
}

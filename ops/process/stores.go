package process

import (
	"context"
	"net"

	"github.com/hashicorp/go-hclog"

	"github.com/pairdb/coordinator/backends"
	"github.com/pairdb/coordinator/backends/postgres"
	"github.com/pairdb/coordinator/backends/redis"
	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
	"github.com/pairdb/coordinator/ops/internal/telemetry/logging"
	"github.com/pairdb/coordinator/ops/internal/telemetry/metrics"
)

// storeOptions returns the options for opening the stores that the configuration names.
func storeOptions(cfg *config.Config, protection *guard, state *health.Health, log hclog.Logger) backends.Options {
	warn := func(message string) { log.Warn(message, "store", "idempotency") }
	ttl := cfg.Engine.IdempotencyTTL
	o := backends.Options{NodeID: cfg.NodeID, Waiting: waitingFor(state, log), IdempotencyTTL: ttl, Lost: warn}
	o.Failed = logging.Background(log)
	if s := cfg.Metadata.SQLite; s != nil {
		o.SQLite = new(*s)
	}
	if p := cfg.Metadata.Postgres; p != nil {
		o.Postgres = p.Options()
	}
	if previous := cfg.Idempotency.Previous; previous != nil {
		o.Previous = new(o)
		chooseIdempotency(o.Previous, previous, protection.DialRedis["previous_idempotency"])
	}
	chooseIdempotency(&o, &cfg.Idempotency, protection.DialRedis["idempotency"])
	return o
}

// chooseIdempotency adds an idempotency store to the options, which already have the TTL and the callback for warnings.
func chooseIdempotency(
	o *backends.Options, store *config.Idempotency, dial func(context.Context, string, string) (net.Conn, error),
) {
	ttl := o.IdempotencyTTL
	warn := o.Lost
	if b := store.Badger; b != nil {
		o.Badger = new(*b)
		o.Badger.TTL = ttl
		o.Badger.Sync = true
		o.Badger.Warn = warn
	}
	if r := store.Redis; r != nil {
		o.Redis = new(*r)
		o.Redis.TTL = ttl
		o.Redis.Dial = dial
		o.Redis.Warn = warn
	}
}

// products names the product behind each store, for operators.
func products(cfg *config.Config) map[string]string {
	names := map[string]string{"metadata": "SQLite", "idempotency": "Badger"}
	if cfg.Metadata.Postgres != nil {
		names["metadata"] = "Postgres"
	}
	switch {
	case cfg.Idempotency.Cluster:
		delete(names, "idempotency")
	case cfg.Idempotency.Redis != nil:
		names["idempotency"] = "Redis"
	}
	return names
}

// waitingFor returns a function that reports why a process cannot start yet.
func waitingFor(state *health.Health, log hclog.Logger) func(what string, err error) {
	return func(what string, err error) {
		state.Waiting(what)
		log.Warn("cannot start yet; trying again", "what", what, "error", err)
	}
}

// measureStores adds the traffic and the connection pools of the stores to the metrics. current
// returns the stores in use. A reset in dev mode replaces the stores, but never changes the kind of a store.
func measureStores(page *metrics.Set, current func() *backends.Stores) {
	page.Collect(func(w *metrics.Writer) {
		s := current()
		transactions, bytes := s.Metadata.Traffic()
		w.Counter("coordinator_metadata_transactions_total", "Transactions in the metadata store.",
			uint64(transactions))
		w.Counter("coordinator_metadata_topology_bytes_total",
			"Bytes of topologies read from the metadata store and written to it.", uint64(bytes))
		if s.Records != nil {
			measureIdempotency(w, s)
		}
	})
	s := current()
	if store, ok := s.Metadata.(*postgres.Store); ok {
		page.Pool("metadata", store.PoolStats)
	}
}

// measureIdempotency writes the metrics of Redis or Badger. Most of them change only before cluster version 9.
func measureIdempotency(w *metrics.Writer, s *backends.Stores) {
	var losses uint64
	var stats redis.Stats
	if watched := s.Records.Opened(); watched != nil {
		losses = watched.Losses()
		if records, ok := watched.Idempotency.(*redis.Store); ok {
			stats = records.Stats()
		}
	}
	w.Counter("coordinator_idempotency_losses_total",
		"Checks that found that the idempotency store has lost records.", losses)

	if responses, ok := s.Responses.(*redis.Responses); ok {
		w.Counter("coordinator_idempotency_round_trips_total", "Pipelines sent to Redis.",
			stats.RoundTrips+responses.RoundTrips())
		w.Counter("coordinator_idempotency_retries_total",
			"Operations on records that were sent to Redis again.", stats.Retries)
		w.Gauge("coordinator_idempotency_queued",
			"Operations on records that wait to be sent to Redis.", float64(stats.Queued))
	}
}

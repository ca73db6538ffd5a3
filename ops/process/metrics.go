package process

import (
	"github.com/pairdb/coordinator/ops/internal/telemetry/metrics"
	"github.com/pairdb/coordinator/rpc/grpcapi"
	"github.com/pairdb/coordinator/rpc/http"
	"github.com/pairdb/coordinator/rpc/limit"
	"github.com/pairdb/coordinator/rpc/redis"
	"github.com/pairdb/coordinator/rpc/storage"
)

// measureServer adds client connections to the metrics.
func measureServer(page *metrics.Set, s *grpcapi.Server) {
	page.Gauge("coordinator_connections", "Open client connections.", func() float64 {
		return float64(s.Connections())
	})
}

// measureRedis adds the connections and the scripts of Redis clients to the metrics.
func measureRedis(page *metrics.Set, s *redis.Server) {
	page.Gauge("coordinator_redis_connections", "Open connections of Redis clients.", func() float64 {
		return float64(s.Connections())
	})
	page.Outcomes("coordinator_redis_scripts_total", "Calls of Lua scripts by outcome.", s.Scripts)
}

// measureHTTP adds the connections of HTTP clients to the metrics.
func measureHTTP(page *metrics.Set, s *http.Server) {
	page.Gauge("coordinator_http_connections", "Open connections of HTTP clients.", func() float64 {
		return float64(s.Connections())
	})
}

// measureLimits adds metrics for rate limits, load shedding and storage quotas.
func measureLimits(page *metrics.Set, l *limit.Limiter) {
	page.Counter("coordinator_rate_limited_total", "Operations rejected because their tenant reached its limits.",
		func() uint64 { rate, _ := l.Rejected(); return rate })
	page.Counter("coordinator_charged_bytes_total",
		"Bytes that were counted in the byte rates of tenants that have one.", l.Charged)
	page.Counter("coordinator_shed_total", "Operations rejected because the coordinator is overloaded.", func() uint64 {
		_, load := l.Rejected()
		return load
	})
	page.Gauge("coordinator_operations_in_flight", "Operations in flight.", func() float64 {
		return float64(l.InFlight())
	})
	page.Gauge("coordinator_operations_allowed",
		"Operations that may be in flight now. Below limits.max_in_flight while operations take too long.",
		func() float64 { return float64(l.Allowed()) })
	page.Gauge("coordinator_values_held_bytes",
		"Bytes of values received, in use by transactions and costly work, or waiting to be sent.", func() float64 {
			return float64(l.Bytes())
		})
	page.Gauge("coordinator_limited_tenants", "Tenants whose operations are limited separately.", func() float64 {
		return float64(l.Tenants())
	})
	page.Quotas(func(n int) []metrics.Quota {
		var all []metrics.Quota
		for _, q := range l.Quotas(n) {
			all = append(all, quotaMetrics(q))
		}
		return all
	})
}

func quotaMetrics(q limit.QuotaUse) metrics.Quota {
	of := func(name string, part int) metrics.Allowance {
		return metrics.Allowance{Name: name, Stored: q.Stored[part], Limit: q.Limit[part]}
	}
	return metrics.Quota{
		Tenant: q.Tenant, Stored: q.Stored[limit.Data], Limit: q.Limit[limit.Data],
		Allowances: []metrics.Allowance{
			of("records", limit.Records), of("stamped", limit.Stamped), of("tombstones", limit.Names),
			of("leases", limit.Leases), of("lease_tombstones", limit.LeaseNames),
		},
	}
}

// measureMessages adds the batching between coordinators and storage nodes to
// the metrics. The prefix is coordinator or storage.
func measureMessages(page *metrics.Page, prefix string, m *storage.Messages) {
	page.Counter(prefix+"_operation_messages_total", "Messages with operations from coordinators to storage nodes.",
		func() uint64 { messages, _ := m.Count(); return messages })
	page.Counter(prefix+"_message_operations_total", "Operations in those messages.",
		func() uint64 { _, operations := m.Count(); return operations })
}

package engine_test

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/conformance"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

func TestReceipt_ClusterStoreConforms(t *testing.T) {
	var c *cluster.Cluster
	conformance.Idempotency(t, conformance.IdempotencySuite{
		NoReservations: true, TTL: 5 * time.Second, Around: cluster.InVirtualTime,
		Open: func(t *testing.T, ttl time.Duration) (coord.Idempotency, func(time.Duration)) {
			c = cluster.New(t, cluster.Config{
				ClusterStore: true, Options: func(o *engine.Options) { o.IdempotencyTTL = ttl },
			})
			c.AddCoordinator(nil)
			c.Bootstrap()
			for _, tenant := range []string{"a", "ab", "a:b"} {
				_, err := c.Engine().Tenants.CreateTenant(c.Context(),
					coord.TenantSpec{ID: tenant, ReplicationFactor: 3})
				c.Must(err)
			}
			return c.Engine().Records, time.Sleep
		},
		Peer: func(*testing.T, coord.Idempotency) coord.Idempotency { return c.AddCoordinator(nil).Engine().Records },
		Reopen: func(*testing.T, coord.Idempotency) coord.Idempotency {
			c.Coordinators[0].Crash()
			for _, n := range c.Nodes() {
				n.Restart()
			}
			c.Coordinators[0].Start()
			return c.Engine().Records
		},
	})
}

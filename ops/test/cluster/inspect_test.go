package cluster_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

func TestInspectionShowsStaleAndUnavailableReplicas(t *testing.T) {
	scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
		ctx, e, n3 := c.Context(), c.Engine(), c.Node("n3")
		c.Put("k0", "old")
		c.Converge()
		missWrites(c, n3, 1, "new")
		last := explain(c, "k0").Replicas[2]
		expect(c, "replica that is asked last", last.Node.ID, n3.ID)
		expect(c, "its standing", last.Standing, coord.Down)
		nodes, err := e.Nodes(ctx)
		c.Must(err)
		for _, n := range nodes {
			expect(c, n.ID+" is unavailable", n.Unavailable != nil, n.ID == n3.ID)
		}

		c.Heal()
		copies, err := e.KV.Inspect(ctx, cluster.Tenant, "k0")
		c.Must(err)
		expect(c, "copies", len(copies), 3)
		for _, held := range copies {
			expect(c, held.Node+" has the newest version", held.Highest, held.Node != n3.ID)
		}
		coordinators, err := e.Cluster.Coordinators(ctx)
		c.Must(err)
		expect(c, "coordinators", len(coordinators), 2)
	}}.run(t)
}

func TestTenantSizesAndLimits(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		ctx, e := c.Context(), c.Engine()
		c.Fill("k", 10, "12345678")
		c.Converge()
		tenants, err := e.Tenants.Tenants(ctx, "", 10)
		c.Must(err)
		c.Node("n3").Crash()
		sizes, err := e.Cluster.StoredSizes(ctx, tenants)
		c.Must(err)
		expect(c, "bytes of keys and values", fmt.Sprint(sizes.Bytes), "[100]")

		_, err = e.Tenants.SetTenantLimits(ctx, cluster.Tenant, coord.LimitsChange{Concurrency: new(int64(7))})
		c.Must(err)
		tenant, err := c.Coordinators[1].Engine().Tenants.Tenant(ctx, cluster.Tenant)
		c.Must(err)
		expect(c, "limit at the other coordinator", tenant.Limits.Concurrency, 7)
		_, err = e.Tenants.CreateTenant(ctx, cluster.Tenant, 3)
		expectError(c, "second creation", err, coord.ErrTenantExists)
	}}.run(t)
}

func TestTraceShowsSkippedReplica(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		c.Node("n3").Crash()
		ended := make(chan struct{})
		trace := &coord.Trace{Ended: func(*coord.Trace) { close(ended) }}
		_, err := c.Engine().KV.Write(c.Context(), coord.WriteRequest{Tenant: cluster.Tenant, Key: "k", Value: []byte("v"), IdempotencyKey: "once", Trace: trace})
		c.Must(err)
		<-ended
		steps, _, winner := trace.Steps()
		for _, kind := range []coord.TraceKind{coord.TraceSkip, coord.TraceSend, coord.TraceReply, coord.TraceRecorded, coord.TraceHint, coord.TraceResponse} {
			expect(c, fmt.Sprint("the trace has a step ", kind), slices.ContainsFunc(steps, func(s coord.TraceStep) bool { return s.Kind == kind }), true)
		}
		held := c.Node("n1").Head("k")
		expect(c, "version in the trace", winner.Ballot(), held.Ballot())
	}}.run(t)
}

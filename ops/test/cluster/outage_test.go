package cluster_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

func expectOutcome(c *cluster.Cluster, err error, want coord.Outcome) {
	if failure, ok := errors.AsType[*coord.WriteError](err); !ok || failure.Outcome != want {
		c.Errorf("got error %v, want the outcome %v", err, want)
	}
}

func TestRequestsAvoidSilentNode(t *testing.T) {
	var hedges atomic.Int64
	countHedges := func(o *engine.Options) { o.Events.Hedge = func(string) { hedges.Add(1) } }
	scenario{cluster.Config{Options: countHedges}, func(c *cluster.Cluster) {
		n2 := c.Node("n2")
		n2.SetReach(cluster.Silent)
		expectValues(c, c.Fill("k", 30, "v"), "v")
		expect(c, "requests were hedged", hedges.Load() > 0, true)
		expect(c, "keys on n2", len(n2.Contents()), 0)
		c.Until("the status reports n2", func() bool { return c.Engine().Status(c.Context()).Nodes[1].Unavailable != nil })
		c.Verify()
	}}.run(t)
}

func TestWriteWithoutQuorumIsNotApplied(t *testing.T) {
	for _, reach := range []cluster.Reach{cluster.Rejected, cluster.Silent, cluster.OneWay} {
		t.Run(string(reach), scenario{cluster.Config{}, func(c *cluster.Cluster) {
			c.Node("n1").SetReach(reach)
			c.Node("n2").SetReach(reach)
			_, err := c.Engine().Write(c.Context(), coord.WriteRequest{Tenant: cluster.Tenant, Key: "k", Value: []byte("v")})
			expectOutcome(c, err, coord.NotApplied)
			c.Verify()
			expect(c, "value", c.Get("k"), "")
		}}.run)
	}
}

func TestRetryAtAnotherCoordinatorTakesEffectOnce(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		req := coord.WriteRequest{Tenant: cluster.Tenant, Key: "k", Value: []byte("first"), IdempotencyKey: "once"}
		_, err := c.Engine().Write(c.Context(), req)
		c.Must(err)
		c.Coordinators[0].Crash()
		c.Put("k", "second")
		result, err := c.Engine().Write(c.Context(), req)
		c.Must(err)
		expect(c, "duplicate", result.Duplicate, true)
		expect(c, "value", c.Get("k"), "second")
		req.Value = []byte("other")
		_, err = c.Engine().Write(c.Context(), req)
		expectError(c, "reuse of the idempotency key", err, coord.ErrIdempotencyConflict)
	}}.run(t)
}

func TestStoreOutagesSparePlainRequests(t *testing.T) {
	for _, reach := range []cluster.Reach{cluster.Rejected, cluster.Silent} {
		t.Run(string(reach), scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
			c.Put("k", "before")
			c.Coordinators[0].Metadata.Set(reach)
			c.Coordinators[0].Idempotency.Set(reach)
			c.Until("the maintenance lease is given up", func() bool { return !maintenance(c.Engine()).LeaseHolder })
			c.Put("k", "during")
			_, err := c.Engine().Write(c.Context(), coord.WriteRequest{Tenant: cluster.Tenant, Key: "k", Value: []byte("v"), IdempotencyKey: "once"})
			expectError(c, "idempotent write", err, coord.ErrIdempotencyUnavailable)
			c.Verify()
			expect(c, "value", c.Get("k"), "during")
			c.LeaseHolder()
		}}.run)
	}
}

var coordinatorUsesMedianClock = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	for _, skew := range []time.Duration{time.Hour, -time.Hour} {
		c.Coordinators[0].SetSkew(skew)
		c.Node("n1").SetSkew(skew)
		c.Put("k", skew.String())
		got, err := readKey(c, "k")
		c.Must(err)
		expect(c, "the timestamp is the true time", time.Since(got.UpdatedAt).Abs() < time.Minute, true)
		expect(c, "correction", c.Engine().Status(c.Context()).ClockCorrection.Round(time.Minute), -skew)
	}
}}

func TestCoordinatorUsesMedianClock(t *testing.T) { coordinatorUsesMedianClock.run(t) }

func TestWritesContinueAfterAllClocksJumpBack(t *testing.T) {
	scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
		c.Put("k", "before")
		incarnation := c.Engine().Status(c.Context()).Incarnation
		c.Coordinators[0].SetSkew(-time.Hour)
		for _, n := range c.Nodes() {
			n.SetSkew(-time.Hour)
		}
		for _, key := range []string{"other", "k"} {
			c.Eventually("a write succeeds", func() error {
				_, err := c.Engine().Write(c.Context(), coord.WriteRequest{Tenant: cluster.Tenant, Key: key, Value: []byte("after")})
				return err
			})
			expect(c, "value of "+key, c.Get(key), "after")
		}
		c.Until("the coordinator has a new incarnation", func() bool { return c.Engine().Status(c.Context()).Incarnation > incarnation })
	}}.run(t)
}

// Operations that wait for a ring which is out of reach must not pile up.
func TestWaitForNewerRingIsBounded(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		outdated, request := c.Coordinators[1], coord.ReadRequest{Tenant: cluster.Tenant, Key: "k"}
		c.Put("k", "v")
		_, err := outdated.Engine().Read(c.Context(), request) // caches the tenant
		c.Must(err)
		outdated.Metadata.Set(cluster.Silent)
		c.Await(c.Add(c.NewNode()))
		_, err = outdated.Engine().Read(c.Context(), request)
		c.Logf("read with the old ring: %v", err)
		c.Until("no operation is in flight", func() bool { return outdated.Engine().Status(c.Context()).InFlight == 0 })
	}}.run(t)
}

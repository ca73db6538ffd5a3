package cluster_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// A machine that starts with a wrong clock while another is down has half of the votes, through its own storage node.
func TestCluster_UnconfirmedClockDecidesNoExpiry(t *testing.T) {
	for _, skew := range []time.Duration{30 * time.Second, -30 * time.Second} {
		t.Run(skew.String(), scenario{cluster.Config{Combined: true}, func(c *cluster.Cluster) {
			wrong := c.Coordinators[0]
			right := c.Coordinators[1]
			lock := coord.WriteRequest{
				Tenant: cluster.Tenant, Key: "lock", Value: []byte("mine"), TTL: 25 * time.Second,
			}
			_, err := right.Engine().KV.Write(c.Context(), coord.Free{}, lock)
			c.Must(err)

			c.Node("n3").Crash()
			wrong.Crash()
			c.Node("n1").SetSkew(skew)
			wrong.Start()
			for what, request := range timedRequests(c) {
				err := request()
				if err == nil || !strings.Contains(err.Error(), "its clock differs from this coordinator's by 30s") {
					c.Errorf("%s: got error %v, want one about the clocks", what, err)
				}
				if failure, ok := errors.AsType[*coord.WriteError](err); ok {
					expect(c, "outcome of "+what, failure.Outcome, coord.NotApplied)
				}
			}
			c.Put("plain", "v")
			expect(c, "a value without expiry", c.Get("plain"), "v")
			_, err = right.Engine().KV.Write(c.Context(), coord.Free{}, lock)
			c.Must(err)

			c.Node("n3").Start()
			for what, request := range timedRequests(c) {
				c.Eventually(what+" succeeds", request)
			}
		}}.run)
	}
}

// The nodes with the right time reject a timestamp that is hours ahead. On the others, it would replace later writes.
func TestCluster_UnconfirmedClockLeavesNoWriteInTheFuture(t *testing.T) {
	scenario{cluster.Config{Combined: true}, func(c *cluster.Cluster) {
		c.Node("n3").Crash()
		c.Coordinators[0].Crash()
		c.Node("n1").SetSkew(2 * time.Hour)
		c.Coordinators[0].Start()
		write := coord.WriteRequest{Tenant: cluster.Tenant, Key: "plain", Value: []byte("v")}
		_, err := c.Coordinators[0].Engine().KV.Write(c.Context(), coord.Free{}, write)
		if failure, ok := errors.AsType[*coord.WriteError](err); !ok || failure.Outcome != coord.NotApplied {
			c.Errorf("got error %v, want a write that is not applied", err)
		}
	}}.run(t)
}

// timedRequests returns the kinds of requests that depend on the first coordinator's clock.
func timedRequests(c *cluster.Cluster) map[string]func() error {
	ctx := c.Context()
	e := c.Coordinators[0].Engine()
	set := coord.Mutation{Kind: coord.MutationSet, Value: []byte("v")}
	return map[string]func() error{
		"a read": func() error {
			_, err := e.Locks.Read(ctx, coord.Free{}, coord.ReadRequest{Tenant: cluster.Tenant, Key: "lock"})
			return err
		},
		"a write with a TTL": func() error {
			_, err := e.KV.Write(ctx, coord.Free{},
				coord.WriteRequest{Tenant: cluster.Tenant, Key: "other", TTL: time.Second})
			return err
		},
		"an update": func() error {
			update := func(coord.State, time.Time) (coord.Mutation, any) { return set, nil }
			_, err := e.KV.Update(ctx, coord.Free{},
				coord.UpdateRequest{Tenant: cluster.Tenant, Key: "other", Update: update})
			return err
		},
		"a range": func() error {
			run := func(coord.ReadView) (map[string]coord.Mutation, any, error) { return nil, nil, nil }
			req := coord.TransactionRequest{Tenant: cluster.Tenant, Run: run}
			req.Ranges = []*coord.RangeAccess{{Prefix: "lock", Limit: 1}}
			_, err := e.Transactions.Transact(ctx, coord.Free{}, req)
			return err
		},
		"a revocation": func() error {
			_, _, err := e.Cluster.Revocations().Revoke(ctx, coord.Revocation{Subject: "leaver"})
			return err
		},
		"a transaction": func() error {
			run := func(coord.ReadView) (map[string]coord.Mutation, any, error) {
				return map[string]coord.Mutation{"other": set}, nil, nil
			}
			req := coord.TransactionRequest{Tenant: cluster.Tenant, Writes: []string{"other"}, Run: run}
			_, err := e.Transactions.Transact(ctx, coord.Free{}, req)
			return err
		},
	}
}

package cluster_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// scenario is a directed test. Those that find a planted bug are variables, so
// that TestPlantedBugs can run them too.
type scenario struct {
	config cluster.Config
	script func(*cluster.Cluster)
}

func (s scenario) run(t *testing.T) {
	t.Helper()
	t.Parallel()
	s.config.Seed = *firstSeed
	cluster.Run(t, s.config, s.script)
}

// merged returns the scenario in a cluster that has not finished its upgrade, and so merges the entries of its pages.
func (s scenario) merged() scenario {
	s.config.BeforeUpgrade = true
	return s
}

// runBothWays runs a scenario with readings, and with merged pages.
func (s scenario) runBothWays(t *testing.T) {
	t.Parallel()
	t.Run("with readings", s.run)
	t.Run("with merged pages", s.merged().run)
}

// runOnBothPaths runs a scenario with transactions as in production, and again with locks for all of them.
func (s scenario) runOnBothPaths(t *testing.T) {
	t.Parallel()
	t.Run("as in production", s.run)
	s.config.AlwaysLock = true
	t.Run("with locks", s.run)
}

// withoutAntiEntropy leaves replicas to hints, reads and migrations.
func withoutAntiEntropy(o *engine.Options) { o.RepairInterval = 1000 * time.Hour }

// withoutHealing keeps a replica stale until a read or migration reaches it.
func withoutHealing(o *engine.Options) {
	withoutAntiEntropy(o)
	o.Hints = nil
}

func expect[T comparable](c *cluster.Cluster, what string, got, want T) {
	if got != want {
		c.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func expectError(c *cluster.Cluster, what string, got, want error) {
	if !errors.Is(got, want) {
		c.Errorf("%s: got error %v, want %v", what, got, want)
	}
}

func expectValues(c *cluster.Cluster, keys []string, want string) {
	for _, key := range keys {
		expect(c, "value of "+key, c.Get(key), want)
	}
}

// total adds up a counter of all coordinators.
func total(c *cluster.Cluster, counter func(*engine.Coordinator) int64) (sum int64) {
	for _, co := range c.Coordinators {
		sum += counter(co.Engine())
	}
	return sum
}

func hintsReplayed(e *engine.Coordinator) int64 { return int64(e.Counters().HintsReplayed) }

func maintenance(e *engine.Coordinator) coord.MaintenanceStats {
	return e.Status(context.Background()).Maintenance
}

func keysRepaired(e *engine.Coordinator) int64  { return maintenance(e).Repairs.Repaired }
func keysCopied(e *engine.Coordinator) int64    { return maintenance(e).KeysCopied }
func keysCollected(e *engine.Coordinator) int64 { return maintenance(e).Collected }

func backlog(c *cluster.Cluster, n *cluster.Node) coord.HintBacklog {
	for _, state := range c.Engine().Status(c.Context()).Nodes {
		if state.ID == n.ID {
			return state.Backlog
		}
	}
	return coord.HintBacklog{}
}

func explain(c *cluster.Cluster, key string) coord.Explanation {
	x, err := c.Engine().KV.Explain(c.Context(), cluster.Tenant, key, coord.Quorum)
	c.Must(err)
	return x
}

func readKey(c *cluster.Cluster, key string) (coord.ReadResult, error) {
	return c.Engine().Locks.Read(c.Context(), coord.Free{}, coord.ReadRequest{Tenant: cluster.Tenant, Key: key})
}

// missWrites writes keys while a node is cut off, and leaves it cut off.
func missWrites(c *cluster.Cluster, n *cluster.Node, count int, value string) []string {
	n.SetReach(cluster.Rejected)
	keys := c.Fill("k", count, value)
	time.Sleep(6 * time.Second) // writes retry a replica until their timeout
	return keys
}

// callDirectly gives a node a version or a ballot, as if the calls to the other replicas were lost.
func callDirectly(c *cluster.Cluster, n *cluster.Node, kind coord.CallKind, at coord.Position, v coord.Version) {
	doDirectly(c, n, &coord.Call{
		Kind: kind, Intent: coord.IntentWrite, Keyspace: at.Keyspace, Key: at.Key, Token: at.Token, Version: v,
	})
}

// doDirectly makes a call that must succeed, bypassing the network.
func doDirectly(c *cluster.Cluster, n *cluster.Node, call *coord.Call) {
	done := make(received)
	call.Caller = done
	n.Store().Do(call)
	<-done
	c.Must(call.Err)
}

// writeOnlyTo leaves a new value on one node, like a write whose coordinator has died.
func writeOnlyTo(c *cluster.Cluster, n *cluster.Node, key, value string) {
	version := coord.Version{Value: []byte(value)}
	version.Timestamp = time.Now().UnixNano()
	version.Writer = coord.Writer{ID: "elsewhere", Incarnation: 1}
	at := coord.Position{Token: c.Token(key), Keyspace: cluster.Tenant, Key: key}
	callDirectly(c, n, coord.CallApply, at, version)
}

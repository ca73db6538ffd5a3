package engine_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// run runs a test in virtual time, in parallel with others.
func run(t *testing.T, test func(*testing.T)) {
	t.Parallel()
	cluster.InVirtualTime(t, test)
}

// newCluster returns a cluster without coordinators. They will have the product's
// lifetimes, so that nothing expires or is collected during a test.
func newCluster(t *testing.T, nodes int) *cluster.Cluster {
	return cluster.New(t, cluster.Config{
		Nodes: nodes, VirtualNodes: 32, Latency: 100 * time.Microsecond, Options: func(o *engine.Options) {
			o.HintLifetime = 0
			o.TombstoneGrace = 0
			o.RepairInterval = 0
			o.CleanupDelay = 0
			o.ReplayInterval = 20 * time.Millisecond
		},
	})
}

// startHinted starts a coordinator. The first one bootstraps the cluster. Change may be nil.
func startHinted(c *cluster.Cluster, change func(*engine.Options)) *engine.Coordinator {
	e := c.AddCoordinator(change).Engine()
	if len(c.Coordinators) == 1 {
		c.Bootstrap()
	}
	return e
}

// start is startHinted without hints, so that a replica that misses a write stays stale.
func start(c *cluster.Cluster, change func(*engine.Options)) *engine.Coordinator {
	return startHinted(c, func(o *engine.Options) {
		o.Hints = nil
		if change != nil {
			change(o)
		}
	})
}

func put(t testing.TB, e *engine.Coordinator, key, value string, level coord.Level) coord.WriteResult {
	t.Helper()
	r, err := e.KV.Write(t.Context(), coord.Free{}, coord.WriteRequest{
		Tenant: cluster.Tenant, Key: key, Value: []byte(value), Level: level,
	})
	if err != nil {
		t.Fatalf("write %s: %v", key, err)
	}
	return r
}

func get(t testing.TB, e *engine.Coordinator, key string, level coord.Level) (string, error) {
	t.Helper()
	r, err := e.Locks.Read(t.Context(), coord.Free{},
		coord.ReadRequest{Tenant: cluster.Tenant, Key: key, Level: level})
	return string(r.Value), err
}

func outcome(err error) coord.Outcome {
	var w *coord.WriteError
	if !errors.As(err, &w) {
		return 255
	}
	return w.Outcome
}

// completed waits until a migration is completed and c uses its outcome.
func completed(t testing.TB, e *engine.Coordinator, m coord.Migration) {
	t.Helper()
	if m.ID == "" {
		t.Fatal("no migration was begun")
	}
	must.Eventually(t, fmt.Sprintf("migration %s of %s%s completes", m.Kind, m.Node, m.Tenant), func() bool {
		now, err := e.Members.Migration(t.Context(), m.ID)
		if err != nil || (now.Status != coord.MigrationCompleted && !now.EndedAt.IsZero()) {
			t.Fatalf("migration %s of %s%s: %s %s, %v", m.Kind, m.Node, m.Tenant, now.Status, now.Error, err)
		}
		return now.Status == coord.MigrationCompleted
	})
	if err := e.Cluster.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func remove(t testing.TB, e *engine.Coordinator, key string, level coord.Level) {
	t.Helper()
	_, err := e.KV.Write(t.Context(), coord.Free{},
		coord.WriteRequest{Tenant: cluster.Tenant, Key: key, Delete: true, Level: level})
	if err != nil {
		t.Fatalf("delete %s: %v", key, err)
	}
}

func changeIf(t testing.TB, e *engine.Coordinator, key, value string) {
	t.Helper()
	update := func(coord.State, time.Time) (coord.Mutation, any) {
		return coord.Mutation{Kind: coord.MutationSet, Value: []byte(value)}, nil
	}
	_, err := e.Writes.Update(t.Context(), coord.Free{},
		coord.UpdateRequest{Tenant: cluster.Tenant, Key: key, Update: update})
	if err != nil {
		t.Fatal(err)
	}
}

package engine_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/pairdb/coordinator/backends/badger"
	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// cluster contains coordinators and storage nodes in this process, with data
// on disk. Each node is behind a gate that can fail or delay calls.
type cluster struct {
	metadata *sqlite.Store
	records  *badger.Idempotency
	nodes    map[string]*gate
	ahead    atomic.Int64 // by which all wall clocks are ahead
}

func (c *cluster) wall() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }

func newCluster(t testing.TB, nodes int) *cluster {
	t.Helper()
	dir := t.TempDir()
	c := &cluster{nodes: map[string]*gate{}}
	var err error
	if c.metadata, err = sqlite.Open(t.Context(), sqlite.Options{Path: filepath.Join(dir, "metadata.db")}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.metadata.Close() })
	if c.records, err = badger.OpenIdempotency(badger.IdempotencyOptions{Dir: filepath.Join(dir, "records")}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.records.Close() })
	for i := range nodes {
		id := fmt.Sprintf("storage-%d", i+1)
		g := new(gate)
		wall := func() time.Time { return c.wall().Add(-time.Duration(g.behind.Load())) }
		node, err := pebble.OpenNode(pebble.NodeOptions{ID: id, Dir: filepath.Join(dir, id), Wall: wall})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { node.Close() })
		g.Replica = node
		c.nodes[id] = g
	}
	return c
}

// start starts a coordinator on the cluster. All nodes are registered, and the
// tenant "shop" has replication factor 3.
func (c *cluster) start(t testing.TB, id string, change func(*engine.Options)) *engine.Coordinator {
	t.Helper()
	identity, err := c.metadata.AcquireIdentity(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	options := engine.Options{
		Identity: identity, Metadata: c.metadata, Idempotency: c.records, ReplayInterval: 20 * time.Millisecond,
		Connect: func(n coord.StorageNode) (coord.Replica, error) { return c.nodes[n.ID], nil }, Wall: c.wall,
	}
	if change != nil {
		change(&options)
	}
	coordinator, err := engine.New(t.Context(), options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := coordinator.Close(context.Background()); err != nil {
			t.Error(err)
		}
		identity.Release()
	})
	for id := range c.nodes {
		if _, err := coordinator.AddNode(t.Context(), coord.StorageNode{ID: id, Host: "127.0.0.1", Port: 1, VirtualNodes: 32}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := coordinator.CreateTenant(t.Context(), "shop", 3); err != nil && !errors.Is(err, coord.ErrTenantExists) {
		t.Fatal(err)
	}
	return coordinator
}

func put(t testing.TB, c *engine.Coordinator, key, value string, level coord.Level) coord.WriteResult {
	t.Helper()
	r, err := c.Write(t.Context(), coord.WriteRequest{Tenant: "shop", Key: key, Value: []byte(value), Level: level})
	if err != nil {
		t.Fatalf("write %s: %v", key, err)
	}
	return r
}

func get(t testing.TB, c *engine.Coordinator, key string, level coord.Level) (string, error) {
	t.Helper()
	r, err := c.Read(t.Context(), coord.ReadRequest{Tenant: "shop", Key: key, Level: level})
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
func completed(t testing.TB, c *engine.Coordinator, m coord.Migration) {
	t.Helper()
	if m.ID == "" {
		t.Fatal("no migration was begun")
	}
	deadline := time.Now().Add(30 * time.Second)
	for {
		now, err := c.Migration(t.Context(), m.ID)
		if err != nil {
			t.Fatal(err)
		}
		if now.Status == coord.MigrationCompleted {
			if err := c.Refresh(t.Context()); err != nil {
				t.Fatal(err)
			}
			return
		}
		if !now.EndedAt.IsZero() || time.Now().After(deadline) {
			t.Fatalf("migration %s %s of %s%s: %s %s, waiting for %q", m.ID, m.Kind, m.Node, m.Tenant, now.Status, now.Error, now.Waiting)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func waitFor(t *testing.T, what string, done func() bool) {
	t.Helper()
	for end := time.Now().Add(5 * time.Second); !done(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("waited in vain for %s", what)
		}
	}
}

// eventually waits for a result of the engine's background work.
func eventually(t testing.TB, what string, done func() bool) {
	t.Helper()
	deadline := time.Now().Add(20 * time.Second)
	for !done() {
		if time.Now().After(deadline) {
			t.Fatalf("it did not come to this: %s", what)
		}
		time.Sleep(2 * time.Millisecond)
	}
}

func remove(t testing.TB, c *engine.Coordinator, key string, level coord.Level) {
	t.Helper()
	if _, err := c.Write(t.Context(), coord.WriteRequest{Tenant: "shop", Key: key, Delete: true, Level: level}); err != nil {
		t.Fatalf("delete %s: %v", key, err)
	}
}

// until polls, because the identity is renewed in the background.
func until(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(10 * time.Second); !done(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%s: not within 10s", what)
		}
	}
}

func changeIf(t testing.TB, c *engine.Coordinator, key, value string) {
	t.Helper()
	edit := func(coord.State, time.Time) (coord.Mutation, any) {
		return coord.Mutation{Kind: coord.MutationSet, Value: []byte(value)}, nil
	}
	if _, err := c.Update(t.Context(), coord.UpdateRequest{Tenant: "shop", Key: key, Update: edit}); err != nil {
		t.Fatal(err)
	}
}

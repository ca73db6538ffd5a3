package engine_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ring"
)

// raiseFloor makes all nodes reject proposals for a key up to the present time.
func (c *cluster) raiseFloor(t *testing.T, key string) {
	t.Helper()
	floor := coord.LowWaterMark{Range: coord.RangeOf(ring.KeyToken("shop", key)), Timestamp: time.Now().UnixNano()}
	for _, g := range c.nodes {
		if _, err := g.Replica.LowWaterMarks(t.Context(), 0, 0, []coord.LowWaterMark{floor}); err != nil {
			t.Fatal(err)
		}
	}
}

// A write at level one has reached a single replica. The others reject it, although nobody has
// changed the key since.
func TestWriteOnOneReplicaSurvivesARefusal(t *testing.T) {
	cluster := newCluster(t, 3)
	c := cluster.start(t, "c1", nil)
	for i := range 30 {
		key := fmt.Sprint("k", i)
		mustAsk(t, cluster.nodes[fmt.Sprint("storage-", i%3+1)],
			coord.Call{Kind: coord.CallApply, Intent: coord.IntentWrite, Key: key, Version: versionAt(time.Now().UnixNano(), "value")})
		cluster.raiseFloor(t, key)
		if got, err := get(t, c, key, coord.All); err != nil || got != "value" {
			t.Fatalf("%s is %q, %v", key, got, err)
		}
	}
}

// forget deletes a number of keys and drops their tombstones on every node, as if they had
// been collected. It returns the timestamps of the deletions.
func (c *cluster) forget(t testing.TB, coordinator *engine.Coordinator, keys int) map[string]int64 {
	t.Helper()
	collected := map[string]int64{}
	for i := range keys {
		key := fmt.Sprint("k", i)
		put(t, coordinator, key, "value", coord.All)
		remove(t, coordinator, key, coord.All)
		for _, g := range c.nodes {
			if h := held(t, g, key); h.Exists() {
				if call := ask(t, g, coord.Call{Kind: coord.CallDrop, Key: key, Version: coord.Version{Head: h}}); call.Err != nil {
					t.Fatal(call.Err)
				}
				collected[key] = h.Timestamp
			}
		}
	}
	if len(collected) != keys {
		t.Fatalf("%d keys of %d were forgotten", len(collected), keys)
	}
	return collected
}

// wantFloors checks that the low-water mark on each of the key's replicas covers the
// deletion.
func (c *cluster) wantFloors(t *testing.T, what string, collected map[string]int64, nodes ...string) {
	t.Helper()
	missed := 0
	for key, timestamp := range collected {
		for _, id := range nodes {
			if call := ask(t, c.nodes[id], coord.Call{Kind: coord.CallHead, Key: key}); call.Err != nil || call.LowWaterMark < timestamp {
				missed++
			}
		}
	}
	if missed > 0 {
		t.Errorf("%s: %d times of %d a replica does not know how high a collected deletion was", what, missed, len(collected)*len(nodes))
	}
}

// When a range moves, its new replicas know the low-water marks. A coordinator whose
// clock is far behind writes above them.
func TestFloorsMoveWithTheirRanges(t *testing.T) {
	cluster := newCluster(t, 5)
	c := cluster.start(t, "c1", nil)
	collected := cluster.forget(t, c, 40)
	begun, err := c.RemoveNode(t.Context(), "storage-1", coord.Removal{})
	if err != nil {
		t.Fatal(err)
	}
	completed(t, c, begun)
	// A lost node also loses its low-water marks, but the others know them.
	gone := errors.New("its disk is lost")
	cluster.nodes["storage-2"].down.Store(&gone)
	if begun, err = c.RemoveNode(t.Context(), "storage-2", coord.Removal{Force: true}); err != nil {
		t.Fatal(err)
	}
	completed(t, c, begun)
	cluster.wantFloors(t, "after two nodes left", collected, "storage-3", "storage-4", "storage-5")

	late := cluster.startLate(t, "c2", time.Hour)
	for key, timestamp := range collected {
		if r := put(t, late, key, "again", coord.Quorum); len(r.Clock) == 0 {
			t.Fatal("no clock")
		}
		for _, id := range []string{"storage-3", "storage-4", "storage-5"} {
			if h := held(t, cluster.nodes[id], key); h.Exists() && h.Timestamp <= timestamp {
				t.Fatalf("%s on %s was written at %d, and was deleted at %d before", key, id, h.Timestamp, timestamp)
			}
		}
	}
}

// New replicas learn the low-water marks after an increase of the replication factor.
func TestFloorsAreGivenToMoreReplicas(t *testing.T) {
	cluster := newCluster(t, 3)
	c := cluster.start(t, "c1", nil)
	resize := func(to int) {
		t.Helper()
		_, begun, err := c.SetReplicationFactor(t.Context(), "shop", to)
		if err != nil {
			t.Fatal(err)
		}
		completed(t, c, begun)
	}
	resize(1)
	collected := cluster.forget(t, c, 40)
	resize(3)
	cluster.wantFloors(t, "with three replicas", collected, "storage-1", "storage-2", "storage-3")
}

// startLate starts another coordinator, whose clock is behind.
func (c *cluster) startLate(t testing.TB, id string, behind time.Duration) *engine.Coordinator {
	t.Helper()
	identity, err := c.metadata.AcquireIdentity(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	coordinator, err := engine.New(t.Context(), engine.Options{
		Identity: identity, Metadata: c.metadata, Idempotency: c.records,
		Connect: func(n coord.StorageNode) (coord.Replica, error) { return c.nodes[n.ID], nil },
		Wall:    func() time.Time { return time.Now().Add(-behind) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := coordinator.Close(context.Background()); err != nil {
			t.Error(err)
		}
		identity.Release()
	})
	return coordinator
}

// After other nodes were lost, the data on the remaining one is copied to new
// nodes. A quorum of only new nodes must not miss it.
func TestNodesThatComeAfterALossAreGivenWhatIsLeft(t *testing.T) {
	cluster := newCluster(t, 5)
	late := map[string]*gate{}
	for _, id := range []string{"storage-4", "storage-5"} {
		late[id] = cluster.nodes[id]
		delete(cluster.nodes, id)
	}
	c := cluster.start(t, "c1", nil)
	for i := range 20 {
		put(t, c, fmt.Sprint("k", i), "value", coord.All)
	}
	// All versions are below this promise, and there will be no quorum for a higher ballot.
	mustAsk(t, cluster.nodes["storage-1"], coord.Call{Kind: coord.CallPrepare, Key: "another", Version: versionAt(time.Now().UnixNano(), "")})
	gone := errors.New("its disk is lost")
	for _, id := range []string{"storage-2", "storage-3"} {
		cluster.nodes[id].down.Store(&gone)
		begun, err := c.RemoveNode(t.Context(), id, coord.Removal{Force: true})
		if err != nil {
			t.Fatal(err)
		}
		completed(t, c, begun)
	}
	for id, g := range late {
		cluster.nodes[id] = g
		begun, err := c.AddNode(t.Context(), coord.StorageNode{ID: id, Host: "127.0.0.1", Port: 1, VirtualNodes: 32})
		if err != nil {
			t.Fatal(err)
		}
		if begun.ID != "" {
			completed(t, c, begun)
		}
	}
	cluster.nodes["storage-1"].down.Store(&gone)
	for i := range 20 {
		key := fmt.Sprint("k", i)
		if v, err := get(t, c, key, coord.Quorum); errors.Is(err, coord.ErrKeyNotFound) || err == nil && v != "value" {
			t.Fatalf("%s is %q, %v; want what was acknowledged, or that nobody can tell", key, v, err)
		}
	}
}

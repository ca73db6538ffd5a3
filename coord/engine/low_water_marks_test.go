package engine_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// raiseLowWaterMark makes all nodes reject proposals for a key up to the present time.
func raiseLowWaterMark(t *testing.T, c *cluster.Cluster, key string) {
	t.Helper()
	mark := coord.LowWaterMark{
		Range: coord.RangeOf(plainToken(cluster.Tenant, key)), Timestamp: time.Now().UnixNano(),
	}
	for _, n := range c.Nodes() {
		raise := coord.LowWaterMarksRequest{Raise: []coord.LowWaterMark{mark}}
		if _, err := coord.Ask(t.Context(), n.Store(), coord.Header{}, raise); err != nil {
			t.Fatal(err)
		}
	}
}

// A write at level one has reached a single replica. The others reject it, although nobody has
// changed the key since.
func TestGC_WriteOnOneReplicaSurvivesARejection(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		for i := range 30 {
			key := fmt.Sprint("k", i)
			mustAsk(t, c.Node(fmt.Sprint("n", i%3+1)),
				coord.Call{
					Kind:    coord.CallApply,
					Intent:  coord.IntentWrite,
					Key:     key,
					Version: versionAt(time.Now().UnixNano(), "value"),
				})
			raiseLowWaterMark(t, c, key)
			if got, err := get(t, e, key, coord.All); err != nil || got != "value" {
				t.Fatalf("%s is %q, %v", key, got, err)
			}
		}
	})
}

// collectKeys deletes a number of keys and drops their tombstones on every node, as if they had
// been collected. It returns the timestamps of the deletions.
func collectKeys(t testing.TB, c *cluster.Cluster, coordinator *engine.Coordinator, keys int) map[string]int64 {
	t.Helper()
	collected := map[string]int64{}
	for i := range keys {
		key := fmt.Sprint("k", i)
		put(t, coordinator, key, "value", coord.All)
		remove(t, coordinator, key, coord.All)
		for _, n := range c.Nodes() {
			if h := held(t, n, key); h.Exists() {
				call := ask(t, n, coord.Call{Kind: coord.CallDrop, Key: key, Version: coord.Version{Head: h}})
				if call.Err != nil {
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

// wantLowWaterMarks checks that the low-water mark on each of the key's replicas covers the
// deletion.
func wantLowWaterMarks(t *testing.T, c *cluster.Cluster, what string, collected map[string]int64, nodes ...string) {
	t.Helper()
	missed := 0
	for key, timestamp := range collected {
		for _, id := range nodes {
			call := ask(t, c.Node(id), coord.Call{Kind: coord.CallHead, Key: key})
			if call.Err != nil || call.LowWaterMark < timestamp {
				missed++
			}
		}
	}
	if missed > 0 {
		t.Errorf("%s: %d times of %d a replica does not know how high a collected deletion was",
			what, missed, len(collected)*len(nodes))
	}
}

// When a range moves, its new replicas know the low-water marks. A coordinator whose
// clock is far behind writes above them.
func TestRebalance_LowWaterMarksSurviveRemovals(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 5)
		e := start(c, nil)
		collected := collectKeys(t, c, e, 40)
		begun, err := e.Members.RemoveNode(t.Context(), "n1", coord.Removal{})
		if err != nil {
			t.Fatal(err)
		}
		completed(t, e, begun)
		// A lost node also loses its low-water marks, but the others know them.
		c.Node("n2").SetReach(cluster.Rejected)
		if begun, err = e.Members.RemoveNode(t.Context(), "n2", coord.Removal{Force: true}); err != nil {
			t.Fatal(err)
		}
		completed(t, e, begun)
		wantLowWaterMarks(t, c, "after two nodes left", collected, "n3", "n4", "n5")

		late := start(c, func(o *engine.Options) { o.Wall = func() time.Time { return time.Now().Add(-time.Hour) } })
		for key, timestamp := range collected {
			if r := put(t, late, key, "again", coord.Quorum); len(r.Clock) == 0 {
				t.Fatal("no clock")
			}
			for _, id := range []string{"n3", "n4", "n5"} {
				if h := held(t, c.Node(id), key); h.Exists() && h.Timestamp <= timestamp {
					t.Fatalf("%s on %s was written at %d, and was deleted at %d before",
						key, id, h.Timestamp, timestamp)
				}
			}
		}
	})
}

// New replicas learn the low-water marks after an increase of the replication factor.
func TestRebalance_LowWaterMarksReachNewReplicas(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		resize := func(to int) {
			t.Helper()
			_, begun, err := e.Members.SetReplicationFactor(t.Context(), cluster.Tenant, to)
			if err != nil {
				t.Fatal(err)
			}
			completed(t, e, begun)
		}
		resize(1)
		collected := collectKeys(t, c, e, 40)
		resize(3)
		wantLowWaterMarks(t, c, "with three replicas", collected, "n1", "n2", "n3")
	})
}

// After other nodes were lost, the data on the remaining one is copied to new
// nodes. A quorum of only new nodes must not miss it.
func TestRebalance_NodesAddedAfterALossGetTheRemainingData(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		for i := range 20 {
			put(t, e, fmt.Sprint("k", i), "value", coord.All)
		}
		// All versions are below this promise, and there will be no quorum for a higher ballot.
		mustAsk(t, c.Node("n1"), coord.Call{
			Kind: coord.CallPrepare, Key: "another", Version: versionAt(time.Now().UnixNano(), ""),
		})
		for _, id := range []string{"n2", "n3"} {
			c.Node(id).SetReach(cluster.Rejected)
			begun, err := e.Members.RemoveNode(t.Context(), id, coord.Removal{Force: true})
			if err != nil {
				t.Fatal(err)
			}
			completed(t, e, begun)
		}
		for range 2 {
			c.Await(c.Add(c.NewNode()))
		}
		c.Node("n1").SetReach(cluster.Rejected)
		for i := range 20 {
			key := fmt.Sprint("k", i)
			v, err := get(t, e, key, coord.Quorum)
			if errors.Is(err, coord.ErrKeyNotFound) || (err == nil && v != "value") {
				t.Fatalf("%s is %q, %v; want what was acknowledged, or that nobody can tell", key, v, err)
			}
		}
	})
}

//go:build ci || soak

package topology

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ring"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// whole is the number of keys from which the logged figures are meaningful.
const whole = 50_000

// members returns the ring of these nodes.
func members(t *testing.T, ids []string) *ring.Ring {
	t.Helper()
	nodes := make([]ring.Node, len(ids))
	for i, id := range ids {
		nodes[i] = ring.Node{ID: id, VirtualNodes: 150}
	}
	r, err := ring.New(nodes)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// shares returns the share of all keys that each node stores.
func shares(r *ring.Ring, rf int) map[string]float64 {
	parts := map[string]float64{}
	for _, span := range ring.Ranges(r, rf, r, rf) {
		for _, n := range span.New {
			parts[r.Nodes()[n].ID] += span.Share()
		}
	}
	return parts
}

// moving estimates how many replicas a change copies to new nodes,
// assuming that keys are spread evenly over the ring.
func moving(before *ring.Ring, rf int, after *ring.Ring, nextRF int, keys int) (replicas float64) {
	for _, span := range ring.Ranges(before, rf, after, nextRF) {
		for _, n := range span.New {
			id := after.Nodes()[n].ID
			if !slices.ContainsFunc(span.Old, func(o uint32) bool { return before.Nodes()[o].ID == id }) {
				replicas += span.Share() * float64(keys)
			}
		}
	}
	return replicas
}

// checkShares waits until the number of keys on each node matches its ranges within a
// tenth, and their sum matches the total.
func checkShares(t *testing.T, client pb.CoordinatorServiceClient, ids []string, keys, rf int) {
	t.Helper()
	want := shares(members(t, ids), rf)
	worst := 0.0
	harness.Eventually(t, 60*time.Second, func() error {
		resp, err := client.ListStorageNodes(t.Context(), &pb.ListStorageNodesRequest{})
		if err != nil {
			return err
		}
		if len(resp.GetNodes()) != len(ids) {
			return fmt.Errorf("%d nodes, want %v", len(resp.GetNodes()), ids)
		}
		worst = 0
		total := int64(0)
		for _, n := range resp.GetNodes() {
			if n.GetStatus() != "active" {
				return fmt.Errorf("node %s is %s", n.GetNodeId(), n.GetStatus())
			}
			total += n.GetKeysCount()
			fair := want[n.GetNodeId()] * float64(keys)
			worst = max(worst, math.Abs(float64(n.GetKeysCount())-fair)/fair)
			if worst > 0.1 {
				return fmt.Errorf("node %s holds %d keys, its ranges give it %.0f",
					n.GetNodeId(), n.GetKeysCount(), fair)
			}
		}
		if want := int64(keys * rf); total < want || total > want+want/100 {
			return fmt.Errorf("the nodes hold %d keys together, want %d", total, want)
		}
		return nil
	})
	t.Logf("%d nodes: none is further than %.1f %% from what its ranges give it", len(ids), 100*worst)
}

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

// members waits until a storage node knows a ring of exactly these nodes, whose ids are sorted, and returns that ring.
func members(t *testing.T, witness *harness.Member, ids []string) (r *ring.Ring) {
	t.Helper()
	harness.Eventually(t, harness.StartTimeout, func() error {
		topology, err := witness.Topology()
		if err != nil {
			return err
		}
		nodes := topology.RingNodes()
		if !slices.EqualFunc(nodes, ids, func(n ring.Node, id string) bool { return n.ID == id }) {
			return fmt.Errorf("the ring has %v, want %v", nodes, ids)
		}
		r, err = ring.New(nodes)
		return err
	})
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
func checkShares(t *testing.T, client pb.CoordinatorServiceClient, r *ring.Ring, keys, rf int) {
	t.Helper()
	want := shares(r, rf)
	worst := 0.0
	harness.Eventually(t, 60*time.Second, func() error {
		resp, err := client.ListStorageNodes(t.Context(), &pb.ListStorageNodesRequest{})
		if err != nil {
			return err
		}
		if len(resp.GetNodes()) != r.Len() {
			return fmt.Errorf("%d nodes, want %v", len(resp.GetNodes()), r.Nodes())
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
	t.Logf("%d nodes: none is further than %.1f %% from what its ranges give it", r.Len(), 100*worst)
}

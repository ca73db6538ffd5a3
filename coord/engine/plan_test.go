package engine_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// A plan counts every range that moves, and never names a lost node as a
// source.
func TestRebalance_PlanOfALoss(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 4)
		e := start(c, nil)
		for i := range 20 {
			put(t, e, fmt.Sprint("k", i), "value", coord.All)
		}
		for _, force := range []bool{false, true} {
			plan, err := e.Members.Plan(t.Context(), coord.PlanRequest{Remove: "n2", How: coord.Removal{Force: force}})
			if err != nil {
				t.Fatal(err)
			}
			var keys int64
			ranges := 0
			fromLost := false
			for _, m := range plan.Moves {
				keys = keys + m.Keys
				ranges = ranges + m.Ranges
				fromLost = fromLost || m.From == "n2"
			}
			// There are more ranges than keys, and at most one for each virtual
			// node.
			if plan.Ranges <= 20 || plan.Ranges > 128 || ranges != plan.Ranges {
				t.Errorf("force %t: %d ranges change hands, %d in all moves; "+
					"want the same, more than 20 and at most 128", force, plan.Ranges, ranges)
			}
			if keys == 0 || keys != plan.Keys || keys > 20 {
				t.Errorf("force %t: %d keys, %d in all moves; want some of 20", force, plan.Keys, keys)
			}
			if fromLost == force {
				t.Errorf("force %t: copies come from the node that leaves: %t", force, fromLost)
			}
		}
	})
}

// A plan rejects what the change would reject.
func TestRebalance_PlanOfARejectedRemoval(t *testing.T) {
	run(t, func(t *testing.T) {
		e := start(newCluster(t, 3), nil)
		if _, err := e.Members.Plan(t.Context(), coord.PlanRequest{Remove: "n2"}); !errors.Is(err, coord.ErrNodeInUse) {
			t.Errorf("got %v, want %v", err, coord.ErrNodeInUse)
		}
		_, err := e.Members.Plan(t.Context(), coord.PlanRequest{Remove: "n2", How: coord.Removal{Force: true}})
		if err != nil {
			t.Errorf("with force: %v", err)
		}
	})
}

// A plan can be made while a node is down, in particular for its removal.
func TestRebalance_PlanWithANodeDown(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 5)
		e := start(c, nil)
		for i := range 20 {
			put(t, e, fmt.Sprint("k", i), "value", coord.All)
		}
		c.Node("n3").SetReach(cluster.Rejected)
		for _, req := range []coord.PlanRequest{{Remove: "n2"}, {Remove: "n3", How: coord.Removal{Force: true}}} {
			if plan, err := e.Members.Plan(t.Context(), req); err != nil || plan.Keys == 0 {
				t.Errorf("%+v: %+v, %v", req, plan, err)
			}
		}
	})
}

// If tenants have different replication factors, a range moves for some of them only.
func TestRebalance_PlanOfSeveralReplicationFactors(t *testing.T) {
	run(t, func(t *testing.T) {
		e := start(newCluster(t, 4), nil)
		if _, err := e.Tenants.CreateTenant(t.Context(),
			coord.TenantSpec{ID: "four", ReplicationFactor: 4}); err != nil {
			t.Fatal(err)
		}
		for i := range 50 {
			put(t, e, fmt.Sprint("k", i), "value", coord.All)
		}
		plan, err := e.Members.Plan(t.Context(), coord.PlanRequest{Add: &coord.StorageNode{ID: "n5", VirtualNodes: 32}})
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range plan.Moves {
			if m.Ranges == 0 || m.Ranges > plan.Ranges {
				t.Errorf("%+v, of %d ranges", m, plan.Ranges)
			}
		}
	})
}

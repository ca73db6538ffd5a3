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

func zonesOf(t *testing.T, e *engine.Coordinator) (recorded, placed map[string]string) {
	t.Helper()
	nodes, err := e.Nodes(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	recorded = map[string]string{}
	placed = map[string]string{}
	for _, n := range nodes {
		recorded[n.ID] = n.Zone
		placed[n.ID] = n.PlacedZone
	}
	return recorded, placed
}

// A cluster that records zones keeps its placement until they are applied. Then each
// key has replicas in all zones.
func TestRebalance_ClusterAdoptsZones(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 6)
		e := start(c, func(o *engine.Options) {
			o.Zone = "b"
			o.CleanupDelay = time.Millisecond
		})
		const keys = 50
		for i := range keys {
			put(t, e, fmt.Sprint(i), "value", coord.All)
		}
		replicas := func(key int) []coord.ExplainedReplica {
			t.Helper()
			x, err := e.KV.Explain(t.Context(), cluster.Tenant, fmt.Sprint(key), coord.Quorum)
			if err != nil {
				t.Fatal(err)
			}
			return x.Replicas
		}
		if m, err := e.Members.ApplyZones(t.Context()); err != nil || m.ID != "" {
			t.Fatalf("without zones: %+v, %v", m, err)
		}
		for i, n := range c.Nodes() {
			n.Zone = string("aaccbb"[i]) // Each group has two nodes of one zone, so keys must move.
			if m, err := e.Members.AddNode(t.Context(), n.Registration()); err != nil || m.ID != "" {
				t.Fatalf("record a zone: %+v, %v", m, err)
			}
		}
		recorded, placed := zonesOf(t, e)
		if recorded["n3"] != "c" || placed["n3"] != "" {
			t.Errorf("recorded %v, placed %v", recorded, placed)
		}
		plan, err := e.Members.Plan(t.Context(), coord.PlanRequest{Zones: true})
		if err != nil || plan.Keys == 0 || plan.Keys > 2*keys {
			t.Errorf("plan %+v, %v", plan, err)
		}
		m, err := e.Members.ApplyZones(t.Context())
		if err != nil || m.Kind.Type() != "zone_change" {
			t.Fatalf("%+v, %v", m, err)
		}
		if _, err := e.Members.ApplyZones(t.Context()); !errors.Is(err, coord.ErrMigrationConflict) {
			t.Errorf("twice: %v", err)
		}
		completed(t, e, m)
		recorded, placed = zonesOf(t, e)
		if fmt.Sprint(recorded) != fmt.Sprint(placed) {
			t.Errorf("recorded %v, placed %v", recorded, placed)
		}
		for i := range keys {
			seen := map[string]bool{}
			for place, r := range replicas(i) {
				seen[recorded[r.Node.ID]] = true
				want := coord.Far
				if place == 0 {
					want = coord.Preferred
				}
				if r.Standing != want || (place == 0) != (recorded[r.Node.ID] == "b") {
					t.Errorf("%s in zone %s is asked at place %d, %v",
						r.Node.ID, recorded[r.Node.ID], place+1, r.Standing)
				}
			}
			if len(seen) != 3 {
				t.Errorf("key %d is in zones %v", i, seen)
			}
			got, err := e.Locks.Read(t.Context(), coord.Free{}, coord.ReadRequest{
				Tenant: cluster.Tenant, Key: fmt.Sprint(i), Level: coord.All,
			})
			if err != nil || string(got.Value) != "value" {
				t.Errorf("key %d: %q, %v", i, got.Value, err)
			}
		}
		// Without one zone, each key has a majority. Without two, some have none.
		list := func() ([]string, error) {
			var keys []string
			for after := (*coord.Cursor)(nil); ; {
				page, err := e.Keys(t.Context(), coord.Free{},
					coord.KeysRequest{Tenant: cluster.Tenant, After: after, Limit: 7})
				keys = append(keys, page.Keys...)
				after = page.Next
				if err != nil || after == nil {
					return keys, err
				}
			}
		}
		c.Node("n1").SetReach(cluster.Rejected)
		c.Node("n2").SetReach(cluster.Rejected)
		if listed, err := list(); err != nil || len(listed) != keys {
			t.Errorf("without a zone %d keys are listed, %v", len(listed), err)
		}
		c.Node("n3").SetReach(cluster.Rejected)
		if _, err := list(); !errors.Is(err, coord.ErrNoQuorum) {
			t.Errorf("without a zone and another node: %v", err)
		}
		for _, id := range []string{"n1", "n2", "n3"} {
			c.Node(id).SetReach(cluster.Up)
		}
		// A restart without the flag keeps the zone.
		_, err = e.Members.AddNode(t.Context(), coord.StorageNode{ID: "n3", Host: "n3", Port: 1, VirtualNodes: 32})
		if err != nil {
			t.Fatal(err)
		}
		if recorded, _ := zonesOf(t, e); recorded["n3"] != "c" {
			t.Errorf("after a restart without a zone: %v", recorded)
		}
	})
}

// Two nodes of a zone are lost before they have removed what a change of zones took from
// them. No key has lost two replicas, so both can be removed.
func TestRebalance_LostZoneIsRemoved(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 9)
		e := start(c, func(o *engine.Options) { o.CleanupDelay = time.Hour })
		for i := range 50 {
			put(t, e, fmt.Sprint(i), "value", coord.All)
		}
		for i, n := range c.Nodes() {
			n.Zone = string("abc"[i/3]) // Each group lies within one zone, so keys must move.
			if _, err := e.Members.AddNode(t.Context(), n.Registration()); err != nil {
				t.Fatal(err)
			}
		}
		m, err := e.Members.ApplyZones(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		completed(t, e, m)
		lost := []string{"n1", "n2"}
		for _, id := range lost {
			c.Node(id).SetReach(cluster.Rejected)
		}
		for _, id := range lost {
			if m, err = e.Members.RemoveNode(t.Context(), id, coord.Removal{Force: true}); err != nil {
				t.Fatal(err)
			}
		}
		completed(t, e, m)
		for i := range 50 {
			got, err := e.Locks.Read(t.Context(), coord.Free{}, coord.ReadRequest{
				Tenant: cluster.Tenant, Key: fmt.Sprint(i), Level: coord.All,
			})
			if err != nil || string(got.Value) != "value" {
				t.Errorf("key %d: %q, %v", i, got.Value, err)
			}
		}
	})
}

func TestRebalance_ZoneWithoutNodesIsReported(t *testing.T) {
	run(t, func(t *testing.T) {
		reports := make(chan []string, 10)
		c := newCluster(t, 4)
		start(c, func(o *engine.Options) {
			o.Zone = "b"
			o.Events.ZoneEmpty = func(others []string) { reports <- others }
		})
		for i, zone := range []string{"a", "a", "b", "c"} {
			n := c.Nodes()[i]
			n.Zone = zone
			c.Add(n)
		}
		if n := len(reports); n != 1 || fmt.Sprint(<-reports) != "[a]" {
			t.Errorf("%d reports, want one that names zone a", n)
		}
	})
}

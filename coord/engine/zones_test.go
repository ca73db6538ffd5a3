package engine_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

func zonesOf(t *testing.T, c *engine.Coordinator) (recorded, placed map[string]string) {
	t.Helper()
	nodes, err := c.Nodes(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	recorded, placed = map[string]string{}, map[string]string{}
	for _, n := range nodes {
		recorded[n.ID], placed[n.ID] = n.Zone, n.PlacedZone
	}
	return recorded, placed
}

// A cluster that records zones keeps its placement until they are applied. Then each
// key has replicas in all zones.
func TestClusterAdoptsZones(t *testing.T) {
	cluster := newCluster(t, 6)
	c := cluster.start(t, "c1", func(o *engine.Options) { o.Zone, o.SweepDelay = "b", time.Millisecond })
	const keys = 50
	for i := range keys {
		put(t, c, fmt.Sprint(i), "value", coord.All)
	}
	replicas := func(key int) []coord.ExplainedReplica {
		t.Helper()
		e, err := c.Explain(t.Context(), "shop", fmt.Sprint(key), coord.Quorum)
		if err != nil {
			t.Fatal(err)
		}
		return e.Replicas
	}
	if m, err := c.ApplyZones(t.Context()); err != nil || m.ID != "" {
		t.Fatalf("without zones: %+v, %v", m, err)
	}
	for i := range 6 {
		n := coord.StorageNode{ID: fmt.Sprintf("storage-%d", i+1), Host: "127.0.0.1", Port: 1, VirtualNodes: 32, Zone: string("abc"[i%3])}
		if m, err := c.AddNode(t.Context(), n); err != nil || m.ID != "" {
			t.Fatalf("record a zone: %+v, %v", m, err)
		}
	}
	recorded, placed := zonesOf(t, c)
	if recorded["storage-3"] != "c" || placed["storage-3"] != "" {
		t.Errorf("recorded %v, placed %v", recorded, placed)
	}
	plan, err := c.Plan(t.Context(), coord.PlanRequest{Zones: true})
	if err != nil || plan.Keys == 0 || plan.Keys > 2*keys {
		t.Errorf("plan %+v, %v", plan, err)
	}
	m, err := c.ApplyZones(t.Context())
	if err != nil || m.Kind.Type() != "zone_change" {
		t.Fatalf("%+v, %v", m, err)
	}
	if _, err := c.ApplyZones(t.Context()); !errors.Is(err, coord.ErrMigrationConflict) {
		t.Errorf("twice: %v", err)
	}
	completed(t, c, m)
	if recorded, placed = zonesOf(t, c); fmt.Sprint(recorded) != fmt.Sprint(placed) {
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
				t.Errorf("%s in zone %s is asked at place %d, %v", r.Node.ID, recorded[r.Node.ID], place+1, r.Standing)
			}
		}
		if len(seen) != 3 {
			t.Errorf("key %d is in zones %v", i, seen)
		}
		if got, err := c.Read(t.Context(), coord.ReadRequest{Tenant: "shop", Key: fmt.Sprint(i), Level: coord.All}); err != nil || string(got.Value) != "value" {
			t.Errorf("key %d: %q, %v", i, got.Value, err)
		}
	}
	// Without one zone, each key has a majority. Without two, some have none.
	list := func() ([]string, error) {
		var keys []string
		for after := (*coord.Position)(nil); ; {
			page, err := c.Keys(t.Context(), coord.KeysRequest{Tenant: "shop", After: after, Limit: 7})
			keys = append(keys, page.Keys...)
			if after = page.Next; err != nil || after == nil {
				return keys, err
			}
		}
	}
	down := errors.New("connection refused")
	cluster.nodes["storage-1"].down.Store(&down)
	cluster.nodes["storage-4"].down.Store(&down)
	if listed, err := list(); err != nil || len(listed) != keys {
		t.Errorf("without a zone %d keys are listed, %v", len(listed), err)
	}
	cluster.nodes["storage-2"].down.Store(&down)
	if _, err := list(); !errors.Is(err, coord.ErrNoQuorum) {
		t.Errorf("without a zone and another node: %v", err)
	}
	for _, id := range []string{"storage-1", "storage-2", "storage-4"} {
		cluster.nodes[id].down.Store(nil)
	}
	// A restart without the flag keeps the zone.
	if _, err := c.AddNode(t.Context(), coord.StorageNode{ID: "storage-3", Host: "127.0.0.1", Port: 1, VirtualNodes: 32}); err != nil {
		t.Fatal(err)
	}
	if recorded, _ := zonesOf(t, c); recorded["storage-3"] != "c" {
		t.Errorf("after a restart without a zone: %v", recorded)
	}
}

// Two nodes of a zone are lost before they have removed what a change of zones took from
// them. No key has lost two replicas, so both can be removed.
func TestLostZoneIsRemoved(t *testing.T) {
	cluster := newCluster(t, 9)
	c := cluster.start(t, "c1", func(o *engine.Options) { o.SweepDelay = time.Hour })
	for i := range 50 {
		put(t, c, fmt.Sprint(i), "value", coord.All)
	}
	for i := range 9 {
		n := coord.StorageNode{ID: fmt.Sprintf("storage-%d", i+1), Host: "127.0.0.1", Port: 1, VirtualNodes: 32, Zone: string("abc"[i%3])}
		if _, err := c.AddNode(t.Context(), n); err != nil {
			t.Fatal(err)
		}
	}
	m, err := c.ApplyZones(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	completed(t, c, m)
	lost := []string{"storage-1", "storage-4"}
	down := errors.New("connection refused")
	for _, id := range lost {
		cluster.nodes[id].down.Store(&down)
	}
	for _, id := range lost {
		if m, err = c.RemoveNode(t.Context(), id, coord.Removal{Force: true}); err != nil {
			t.Fatal(err)
		}
	}
	completed(t, c, m)
	for i := range 50 {
		if got, err := c.Read(t.Context(), coord.ReadRequest{Tenant: "shop", Key: fmt.Sprint(i), Level: coord.All}); err != nil || string(got.Value) != "value" {
			t.Errorf("key %d: %q, %v", i, got.Value, err)
		}
	}
}

func TestZoneWithoutNodesIsReported(t *testing.T) {
	reports := make(chan []string, 10)
	c := newCluster(t, 4).start(t, "c1", func(o *engine.Options) {
		o.Zone, o.Events.ZoneEmpty = "b", func(others []string) { reports <- others }
	})
	for i, zone := range []string{"a", "a", "b", "c"} {
		if _, err := c.AddNode(t.Context(), coord.StorageNode{ID: fmt.Sprintf("storage-%d", i+1), Host: "127.0.0.1", Port: 1, VirtualNodes: 32, Zone: zone}); err != nil {
			t.Fatal(err)
		}
	}
	if n := len(reports); n != 1 || fmt.Sprint(<-reports) != "[a]" {
		t.Errorf("%d reports, want one that names zone a", n)
	}
}

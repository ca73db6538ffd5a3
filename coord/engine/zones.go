package engine

import (
	"context"
	"maps"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// ApplyZones starts to spread the replicas of all keys over the recorded zones
// of the storage nodes. The returned migration has no id if placement uses these
// zones already.
func (c *Coordinator) ApplyZones(ctx context.Context) (begun coord.Migration, err error) {
	err = c.change(ctx, func(t *coord.Topology) (step coord.TopologyStep, err error) {
		begun = coord.Migration{}
		if !zonesWait(t) {
			return step, errUnchanged
		}
		begun = c.newMigration(coord.MigrationZones, "")
		step.Next, err = queueMigration(t, begun)
		return step, err
	})
	if err != nil {
		return coord.Migration{}, err
	}
	c.migrations.look()
	return begun, nil
}

// zonesWait reports whether members have zones that placement does not use yet.
func zonesWait(t *coord.Topology) bool {
	for i := range t.Nodes {
		if n := &t.Nodes[i]; n.Status != coord.NodeInactive && n.Zone != n.PlacedZone {
			return true
		}
	}
	return false
}

// recordedZones returns the zones of the members, by node id.
func recordedZones(t *coord.Topology) map[string]string {
	zones := map[string]string{}
	for i := range t.Nodes {
		if n := &t.Nodes[i]; n.Status != coord.NodeInactive && n.Zone != "" {
			zones[n.ID] = n.Zone
		}
	}
	return zones
}

// zoneOfJoining returns the zone that placement uses for a new member. In a
// cluster without zones, it would be the only node in its zone, and receive a
// replica of every key.
func zoneOfJoining(t *coord.Topology, n *coord.StorageNode) string {
	members := 0
	for i := range t.Nodes {
		switch m := &t.Nodes[i]; {
		case m.Status == coord.NodeInactive:
		case m.PlacedZone != "":
			return n.Zone
		default:
			members++
		}
	}
	if members == 0 {
		return n.Zone
	}
	return ""
}

// checkZone reports a topology in which the coordinator's zone has no members, unless the
// one before had the same zones. The name is probably misspelled.
func (c *Coordinator) checkZone(before, after *coord.Topology) {
	names := func(t *coord.Topology) []string { return slices.Compact(slices.Sorted(maps.Values(recordedZones(t)))) }
	own, report := c.options.Zone, c.options.Events.ZoneEmpty
	if own == "" || report == nil {
		return
	}
	if zones := names(after); len(zones) > 0 && !slices.Contains(zones, own) && !slices.Equal(zones, names(before)) {
		report(zones)
	}
}

package topology

import (
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// ZonesPending reports whether members have recorded zones that are not yet used to place replicas.
func ZonesPending(t *coord.Topology) bool {
	for _, n := range t.Nodes {
		if n.Status != coord.NodeInactive && n.Zone != n.PlacedZone {
			return true
		}
	}
	return false
}

// RecordedZones returns the zones of the members, by node id.
func RecordedZones(t *coord.Topology) map[string]string {
	zones := map[string]string{}
	for _, n := range t.Nodes {
		if n.Status != coord.NodeInactive && n.Zone != "" {
			zones[n.ID] = n.Zone
		}
	}
	return zones
}

// zoneOfJoining returns the zone that placement uses for a new member. If no member is placed by zone, the result
// is empty, because the only node of a second zone would receive a replica of every key.
func zoneOfJoining(t *coord.Topology, n *coord.StorageNode) string {
	placed := func(m coord.StorageNode) bool { return m.Status != coord.NodeInactive && m.PlacedZone != "" }
	if t.Members() == 0 || slices.ContainsFunc(t.Nodes, placed) {
		return n.Zone
	}
	return ""
}

package topology

import "github.com/pairdb/coordinator/coord"

// ZonesPending reports whether members have recorded zones that are not yet used to place replicas.
func ZonesPending(t *coord.Topology) bool {
	for i := range t.Nodes {
		if n := &t.Nodes[i]; n.Status != coord.NodeInactive && n.Zone != n.PlacedZone {
			return true
		}
	}
	return false
}

// RecordedZones returns the zones of the members, by node id.
func RecordedZones(t *coord.Topology) map[string]string {
	zones := map[string]string{}
	for i := range t.Nodes {
		if n := &t.Nodes[i]; n.Status != coord.NodeInactive && n.Zone != "" {
			zones[n.ID] = n.Zone
		}
	}
	return zones
}

// zoneOfJoining returns the zone that placement uses for a new member. If no member is placed by zone, the result
// is empty, because the only node of a second zone would receive a replica of every key.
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

package ring

// ZoneLosses returns, for each zone, the share of the tokens that keep no majority of their rf replicas if that zone
// fails. So a zone may fail if its share is 0. Nodes without a zone form the zone "".
//
// zoneOf returns the zone in which a node runs. That differs from Node.Zone until replicas are placed by a new zone.
func (r *Ring) ZoneLosses(rf int, zoneOf func(Node) string) map[string]float64 {
	if len(r.nodes) == 0 {
		return nil
	}
	losses := map[string]float64{}
	zones := make([]string, len(r.nodes))
	for i, n := range r.nodes {
		zones[i] = zoneOf(n)
		losses[zones[i]] = 0
	}

	held := map[string]int{}
	for _, span := range Ranges(r, rf, r, rf) {
		clear(held)
		for _, node := range span.Old {
			held[zones[node]]++
		}
		for zone, lost := range held {
			if len(span.Old)-lost <= rf/2 {
				losses[zone] += span.Share()
			}
		}
	}
	return losses
}

package verdict

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// ZoneRisk is a zone without which some keys have no majority of their replicas.
type ZoneRisk struct {
	Zone   string
	Factor int     // Factor is the replication factor of the tenants that would lose most.
	Share  float64 // Share is the part of the ring that they would lose, from 0 to 1.
}

// zoneRisks remembers its last result, which costs a pass over the ring. The zero value is ready.
type zoneRisks struct {
	mu      sync.Mutex
	members []ring.Node
	zones   map[string]string // zones has the zone in which each member runs.
	factors []int
	risks   []ZoneRisk
}

// find returns the zones that must not fail, in the order of their names. A cluster in one zone has none.
func (z *zoneRisks) find(nodes []coord.NodeState, factors []int) []ZoneRisk {
	var members []ring.Node
	zones := map[string]string{}
	several := false
	for i := range nodes {
		if n := &nodes[i]; n.Status != coord.NodeInactive {
			members = append(members, n.OnRing())
			zones[n.ID] = n.Zone
			several = several || n.Zone != zones[members[0].ID]
		}
	}
	if !several {
		return nil
	}

	z.mu.Lock()
	defer z.mu.Unlock()
	if !slices.Equal(members, z.members) || !maps.Equal(zones, z.zones) || !slices.Equal(factors, z.factors) {
		z.members = members
		z.zones = zones
		z.factors = factors
		z.risks = z.compute()
	}
	return z.risks
}

func (z *zoneRisks) compute() (risks []ZoneRisk) {
	placement, err := ring.New(z.members)
	if err != nil {
		return nil // The engine uses no topology without a valid ring.
	}
	worst := map[string]ZoneRisk{}
	for _, factor := range z.factors {
		// One or two replicas survive no failure by choice, and judgeSpares reports a lack of nodes.
		if factor < coord.UsualReplicationFactor || factor > placement.Len() {
			continue
		}
		for zone, share := range placement.ZoneLosses(factor, func(n ring.Node) string { return z.zones[n.ID] }) {
			if share > worst[zone].Share {
				worst[zone] = ZoneRisk{zone, factor, share}
			}
		}
	}
	for _, zone := range slices.Sorted(maps.Keys(worst)) {
		risks = append(risks, worst[zone])
	}
	return risks
}

// judgeZones reports the zones that must not fail.
func (j *judgement) judgeZones() {
	remedy := AddZone
	if slices.ContainsFunc(j.Status.Nodes, func(n coord.NodeState) bool {
		return n.Status != coord.NodeInactive && n.Zone != n.PlacedZone
	}) {
		remedy = ApplyZones
	}
	for _, risk := range j.ZoneRisks {
		who := "Zone " + risk.Zone
		if risk.Zone == "" {
			who = "The set of nodes without a zone"
		}
		part := "a majority"
		if risk.Factor%2 == 0 {
			part = "at least half"
		}
		j.add(Degraded, fmt.Sprintf("%s holds %s of some keys' replicas.", who, part),
			fmt.Sprintf("If it fails, tenants with %d replicas cannot use about %.0f %% of their keys or partitions.",
				risk.Factor, max(100*risk.Share, 1)),
			remedy)
	}
}

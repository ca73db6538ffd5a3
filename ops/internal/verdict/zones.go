package verdict

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Risk is a failure domain, a zone or a host, without which some keys have no majority of their replicas.
type Risk struct {
	Domain string
	Factor int     // Factor is the replication factor of the tenants that would lose most.
	Share  float64 // Share is the part of the ring that they would lose, from 0 to 1.
}

// held says how many of a key's replicas the domain holds.
func (r Risk) held() string {
	if r.Factor%2 == 0 {
		return "at least half"
	}
	return "a majority"
}

// loss says what becomes unavailable if the domain fails.
func (r Risk) loss() string {
	return fmt.Sprintf("tenants with %d replicas cannot use about %.0f %% of their keys or partitions",
		r.Factor, max(100*r.Share, 1))
}

// riskFinder remembers its last result, which costs a pass over the ring. The zero value is ready.
type riskFinder struct {
	mu      sync.Mutex
	members []ring.Node
	domains map[string]string // domains has the failure domain in which each member runs.
	factors []int
	risks   []Risk
}

// zones returns the zones that must not fail.
func (f *riskFinder) zones(nodes []coord.NodeState, factors []int) []Risk {
	return f.find(nodes, factors, func(n coord.StorageNode) string { return n.Zone })
}

// hosts returns the hosts that must not fail. The usual replication factor counts even if no tenant has it, because
// an empty cluster is the cheapest to mend.
func (f *riskFinder) hosts(nodes []coord.NodeState, factors []int) []Risk {
	if !slices.Contains(factors, coord.UsualReplicationFactor) {
		factors = append([]int{coord.UsualReplicationFactor}, factors...)
	}
	return f.find(nodes, factors, coord.StorageNode.CanonicalHost)
}

// find returns the domains that must not fail, in the order of their names. A cluster in one domain has none.
func (f *riskFinder) find(nodes []coord.NodeState, factors []int, domainOf func(coord.StorageNode) string) []Risk {
	var members []ring.Node
	domains := map[string]string{}
	several := false
	for i := range nodes {
		if n := &nodes[i]; n.Status != coord.NodeInactive {
			members = append(members, n.OnRing())
			domains[n.ID] = domainOf(n.StorageNode)
			several = several || domains[n.ID] != domains[members[0].ID]
		}
	}
	if !several {
		return nil
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(members, f.members) || !maps.Equal(domains, f.domains) || !slices.Equal(factors, f.factors) {
		f.members = members
		f.domains = domains
		f.factors = factors
		f.risks = f.compute()
	}
	return f.risks
}

func (f *riskFinder) compute() (risks []Risk) {
	placement, err := ring.New(f.members)
	if err != nil {
		return nil // The engine uses no topology without a valid ring.
	}
	worst := map[string]Risk{}
	for _, factor := range f.factors {
		// One or two replicas survive no failure by choice, and judgeSpares reports a lack of nodes.
		if factor < coord.UsualReplicationFactor || factor > placement.Len() {
			continue
		}
		for domain, share := range placement.ZoneLosses(factor, func(n ring.Node) string { return f.domains[n.ID] }) {
			if share > worst[domain].Share {
				worst[domain] = Risk{domain, factor, share}
			}
		}
	}
	for _, domain := range slices.Sorted(maps.Keys(worst)) {
		risks = append(risks, worst[domain])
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
		who := "Zone " + risk.Domain
		if risk.Domain == "" {
			who = "The set of nodes without a zone"
		}
		j.add(Degraded, fmt.Sprintf("%s holds %s of some keys' replicas.", who, risk.held()),
			"If it fails, "+risk.loss()+".", remedy)
	}
}

// judgeHosts reports the hosts that must not fail. They share one finding, because one remedy mends all.
func (j *judgement) judgeHosts() {
	if len(j.HostRisks) == 0 {
		return
	}
	var hosts []string
	for _, risk := range j.HostRisks {
		hosts = append(hosts, risk.Domain)
	}
	worst := slices.MaxFunc(j.HostRisks, func(a, b Risk) int { return cmp.Compare(a.Share, b.Share) })

	who := choose(len(hosts), "Host ", "Each of the hosts ") + enumerate(hosts)
	j.add(Degraded, fmt.Sprintf("%s holds %s of some keys' replicas.", who, worst.held()),
		fmt.Sprintf("If %s fails, %s.", worst.Domain, worst.loss()), SeparateHosts)
}

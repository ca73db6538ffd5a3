package cluster

import (
	"slices"
	"strconv"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// groupTexts returns NAME/VIRTUAL-NODES for each member of a ring, or nil if the ring has fewer than two groups.
func groupTexts(r *ring.Ring) (texts []string) {
	nodes := r.Nodes()
	if !slices.ContainsFunc(nodes, func(n ring.Node) bool { return n.Group != nodes[0].Group }) {
		return nil
	}
	for _, n := range nodes {
		texts = append(texts, n.Group+"/"+strconv.Itoa(n.VirtualNodes))
	}
	return texts
}

// ownMember returns the index of the member in the coordinator's process. The result is -1 if there is no such member,
// or if the ring has fewer than two groups. It is not kept, because a connection finds out late where it leads.
func (v *View) ownMember() int {
	if v.groupTexts == nil {
		return -1
	}
	return slices.IndexFunc(v.Members, (*Peer).inProcess)
}

// Group returns NAME/VIRTUAL-NODES for the group whose keys are cheapest at this coordinator, or "" if there is none.
// It neither waits nor allocates.
func (c *Cluster) Group() string {
	v := c.View()
	if own := v.ownMember(); own >= 0 {
		return v.groupTexts[own]
	}
	return ""
}

// Home is the part of a tenant that lies in the group of the coordinator's own node. Equal Homes have the same keys.
// The zero Home has all keys, and means that no name is nearer than another.
type Home struct {
	ring  *ring.Ring
	group string
	keys  ring.Partitioner
}

// Has reports whether the first replica of a key is in the group.
func (h Home) Has(key string) bool {
	if h.ring == nil {
		return true
	}
	var first [1]uint32
	h.ring.Replicas(first[:0], h.keys.Token(key), 1)
	return h.ring.Nodes()[first[0]].Group == h.group
}

// HomeState says whether a Home can be used.
type HomeState uint8

// A Home is in one of these states.
const (
	HomeHealthy  HomeState = iota
	HomeDegraded           // HomeDegraded means that a node of the group is down or silent.
	HomeUnknown            // HomeUnknown means that the tenant must be loaded first.
)

// Home returns the Home of a tenant, without waiting. The Home is zero unless it is healthy.
func (c *Cluster) Home(tenant string) (Home, HomeState) {
	v := c.View()
	own := v.ownMember()
	if own < 0 {
		return Home{}, HomeHealthy
	}
	t, known := c.Tenants.KnownTenant(tenant)
	if !known {
		return Home{}, HomeUnknown
	}
	return v.home(&t, v.Ring.Nodes()[own].Group, c.Clock.Now())
}

func (v *View) home(t *coord.Tenant, group string, now protocol.Instant) (Home, HomeState) {
	if t.PartitionBy == ring.ByTenant {
		return Home{}, HomeHealthy // All names are in the same place.
	}
	for i, n := range v.Ring.Nodes() {
		if p := v.Members[i]; n.Group == group && (p.Unavailable() != nil || p.frozen(now) != nil) {
			return Home{}, HomeDegraded
		}
	}
	return Home{v.Ring, group, ring.Partitioner{Tenant: t.ID, Rule: t.PartitionBy}}, HomeHealthy
}

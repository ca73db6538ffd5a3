package client

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/pairdb/coordinator/ring"
)

const (
	// A connection gets at most loadPercent of its fair share of the calls, and loadBurst calls more.
	loadPercent = 150
	loadBurst   = 64
	// groupsTried is how many groups, clockwise from a token, may take a call before it goes round.
	groupsTried = 3
)

// routeTable maps tokens to the connections of one list. It is safe for concurrent use.
//
// A busy key or a small group must not overload a machine, so the calls beyond a bound go to the next group (Mirrokni,
// Thorup and Zadimoghaddam, "Consistent Hashing with Bounded Loads", 2018). The bound is a leaky bucket for each
// connection, whose clock is the count of all calls.
type routeTable struct {
	conns   *[]*conn
	ring    *ring.Ring   // ring has one node for each group that a connection has named.
	groups  []routeGroup // groups is in the order of ring.Nodes.
	grouped []bool       // grouped[i] is set if connection i is in one of the groups.

	clock   atomic.Int64   // clock advances by loadPercent with each call.
	emptyAt []atomic.Int64 // emptyAt[i] is when the bucket of connection i will be empty.
}

type routeGroup struct {
	members  []uint32      // members are indexes of connections.
	rotation atomic.Uint32 // rotation counts the calls, which go to the members round robin.
}

// newRouteTable returns a table of the groups that the connections have named, or nil if those are fewer than two.
func newRouteTable(conns *[]*conn) *routeTable {
	t := &routeTable{conns: conns, grouped: make([]bool, len(*conns)), emptyAt: make([]atomic.Int64, len(*conns))}
	nodes := map[string]ring.Node{}
	members := map[string][]uint32{}
	for i, cn := range *conns {
		name, tokens, ok := parseGroup(cn.groupText())
		if !ok {
			continue
		}
		// Members may differ in weight. The tokens of the heaviest include those of the others.
		nodes[name] = ring.Node{ID: name, VirtualNodes: max(tokens, nodes[name].VirtualNodes)}
		members[name] = append(members[name], uint32(i))
		t.grouped[i] = true
	}
	if len(nodes) < 2 {
		return nil
	}

	t.ring, _ = ring.New(slices.Collect(maps.Values(nodes))) // parseGroup has checked each node.
	t.groups = make([]routeGroup, len(nodes))
	for i, n := range t.ring.Nodes() {
		t.groups[i].members = members[n.ID]
	}
	return t
}

// parseGroup splits NAME/COUNT, and reports whether a ring can have such a node.
func parseGroup(text string) (name string, tokens int, ok bool) {
	name, count, _ := strings.Cut(text, "/")
	tokens, err := strconv.Atoi(count)
	return name, tokens, err == nil && name != "" && tokens >= 1 && tokens <= ring.MaxVirtualNodes
}

// route returns the index of the connection for a call with a token. roundRobin is the choice without routing.
func (t *routeTable) route(c *call, token ring.Token, roundRobin uint32) uint32 {
	conns := *t.conns
	size := uint32(len(conns))
	regular := roundRobin % size
	if !t.grouped[regular] && conns[regular].suits(c) {
		return t.count(regular) // Without calls, the connection would never name its group.
	}
	takes := func(i uint32) bool { return t.hasRoom(i) && conns[i].suits(c) }

	var order [groupsTried]uint32
	for _, at := range t.ring.Replicas(order[:0], token, groupsTried) {
		group := &t.groups[at]
		count := uint32(len(group.members))
		first := group.rotation.Add(1) % count
		for i := range count {
			if member := group.members[(first+i)%count]; takes(member) {
				return t.count(member)
			}
		}
	}

	for i := range size {
		if next := (regular + i) % size; takes(next) {
			return t.count(next)
		}
	}
	return t.count(regular) // So many connections have failed that the others must exceed the bound.
}

// goRound returns the index of the connection for a call that is not routed. Such a call adds to the load too.
func (t *routeTable) goRound(roundRobin uint32) uint32 {
	return t.count(roundRobin % uint32(len(t.grouped)))
}

// callCost is what a call adds to a bucket. A bucket that gets loadPercent of a fair share drains as fast as it fills.
func (t *routeTable) callCost() int64 { return 100 * int64(len(t.grouped)) }

// hasRoom reports whether a connection is below the bound on its load.
func (t *routeTable) hasRoom(index uint32) bool {
	return t.emptyAt[index].Load()-t.clock.Load() < loadBurst*t.callCost()
}

// count adds a call to the load of a connection, and returns the connection's index.
func (t *routeTable) count(index uint32) uint32 {
	now := t.clock.Add(loadPercent)
	// Of two concurrent calls, one may go uncounted, which an estimate can tolerate.
	emptyAt := &t.emptyAt[index]
	emptyAt.Store(max(emptyAt.Load(), now) + t.callCost())
	return index
}

// Package ring places keys on storage nodes by consistent hashing (Karger et
// al., "Consistent Hashing and Random Trees", 1997). A Ring is immutable:
// a membership change makes a new Ring. All methods are safe for concurrent use.
//
// The placement is shared with existing PairDB clusters and must not change.
// Tokens are the first 8 bytes of SHA-256 (token.go). The replicas of a key
// are the first nodes in distinct zones clockwise from the key's token, including a
// virtual node with exactly that token. If there are fewer zones than replicas,
// the next distinct nodes follow. All nodes without a zone count as one zone.
//
// The nodes of a group have the same tokens, so a group of three holds all three replicas of its keys: it is a copyset
// (Cidon et al., "Copysets: Reducing the Frequency of Data Loss in Cloud Storage", 2013). A smaller group takes its
// other replicas from the next tokens. Nodes with an equal token are ordered by the low 32 bits of the token that each
// would have without a group, and then by id.
package ring

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// DefaultVirtualNodes and MaxVirtualNodes are the default and the maximum number of virtual nodes
// of one storage node. Each virtual node takes 16 bytes of memory.
const (
	DefaultVirtualNodes = 150
	MaxVirtualNodes     = 4096
)

// ErrInvalidNode is wrapped by every error of New about a node.
var ErrInvalidNode = errors.New("invalid ring node")

// Node is a member of a ring. VirtualNodes is the node's weight, from 1 to
// MaxVirtualNodes. Nodes in a zone may fail together. Zone may be empty.
type Node struct {
	ID           string
	VirtualNodes int
	Zone         string
	Group        string `json:",omitempty"` // Group is empty if the node shares its tokens with no other.
}

// Token returns the token of the node's virtual node i, with i from 0.
func (n Node) Token(i int) Token { return VnodeToken(cmp.Or(n.Group, n.ID), i) }

// Ring maps tokens to nodes. The zero Ring has no nodes.
type Ring struct {
	nodes  []Node   // nodes is sorted by ID. All node indexes refer to this slice.
	zone   []uint32 // zone[i] is a number that identifies the zone of nodes[i].
	zones  int
	vnodes []vnode
	// starts[b] is the index of the first vnode whose token has top bits of at least b. A lookup searches one
	// such bucket instead of the whole ring. Tokens are evenly distributed, so a bucket has one or two vnodes.
	starts []uint32
	shift  uint
}

type vnode struct {
	token Token
	node  uint32
	// rank orders the nodes of a group, differently at each token. Otherwise one member would hold all keys that have
	// one replica, and another would lose all the keys that a new node takes.
	rank uint32
}

// New builds a ring, or fails with ErrInvalidNode. Nodes may be in any order, and are copied.
func New(nodes []Node) (*Ring, error) {
	r := &Ring{nodes: slices.Clone(nodes)}
	slices.SortFunc(r.nodes, func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
	total := 0
	for i, n := range r.nodes {
		switch {
		case n.ID == "":
			return nil, fmt.Errorf("%w: empty id", ErrInvalidNode)
		case i > 0 && r.nodes[i-1].ID == n.ID:
			return nil, fmt.Errorf("%w: %q is listed twice", ErrInvalidNode, n.ID)
		case n.VirtualNodes < 1 || n.VirtualNodes > MaxVirtualNodes:
			return nil, fmt.Errorf("%w: %q has %d virtual nodes, want 1 to %d",
				ErrInvalidNode, n.ID, n.VirtualNodes, MaxVirtualNodes)
		}
		total += n.VirtualNodes
	}
	r.numberZones()
	r.vnodes = make([]vnode, 0, total)
	for i, n := range r.nodes {
		for v := range n.VirtualNodes {
			r.vnodes = append(r.vnodes, vnode{token: n.Token(v), node: uint32(i), rank: uint32(VnodeToken(n.ID, v))})
		}
	}
	slices.SortFunc(r.vnodes, func(a, b vnode) int {
		// Nodes are sorted by ID, so every coordinator orders equal tokens in the same way.
		return cmp.Or(cmp.Compare(a.token, b.token), cmp.Compare(a.rank, b.rank), cmp.Compare(a.node, b.node))
	})
	r.index()
	return r, nil
}

func (r *Ring) numberZones() {
	numbers := make(map[string]uint32)
	r.zone = make([]uint32, len(r.nodes))
	for i, n := range r.nodes {
		number, known := numbers[n.Zone]
		if !known {
			number = uint32(len(numbers))
			numbers[n.Zone] = number
		}
		r.zone[i] = number
	}
	r.zones = len(numbers)
}

func (r *Ring) index() {
	bits := uint(1)
	for 1<<bits < len(r.vnodes) {
		bits++
	}
	r.shift = 64 - bits
	r.starts = make([]uint32, 1<<bits+1)
	v := 0
	for b := range r.starts {
		for v < len(r.vnodes) && uint64(r.vnodes[v].token)>>r.shift < uint64(b) {
			v++
		}
		r.starts[b] = uint32(v)
	}
}

// Nodes returns the members, sorted by ID. The caller must not change the slice.
func (r *Ring) Nodes() []Node { return r.nodes }

// Len returns the number of members.
func (r *Ring) Len() int { return len(r.nodes) }

// Replicas appends the rf nodes that hold token to dst, as indexes into Nodes, in order of preference.
// A ring with fewer than rf members yields all members. Replicas allocates only if dst lacks capacity.
func (r *Ring) Replicas(dst []uint32, token Token, rf int) []uint32 {
	want := min(rf, len(r.nodes))
	if want <= 0 {
		return dst
	}
	chosen := len(dst)
	start := r.successor(token)
	dst = r.choose(dst, chosen, start, min(want, r.zones), true)
	return r.choose(dst, chosen, start, want, false)
}

// choose appends nodes, clockwise from a virtual node, until dst[chosen:] has want entries. If apart is set, choose
// skips each node whose zone already occurs there.
func (r *Ring) choose(dst []uint32, chosen, vnode, want int, apart bool) []uint32 {
	for left := len(r.vnodes); left > 0 && len(dst)-chosen < want; left-- {
		if vnode == len(r.vnodes) {
			vnode = 0
		}
		n := r.vnodes[vnode].node
		conflicts := func(c uint32) bool { return c == n || (apart && r.zone[c] == r.zone[n]) }
		if !slices.ContainsFunc(dst[chosen:], conflicts) {
			dst = append(dst, n)
		}
		vnode++
	}
	return dst
}

// successor returns the index of the first virtual node at or after token. After the last virtual node,
// the result is len(vnodes), which stands for index 0.
func (r *Ring) successor(token Token) int {
	bucket := uint64(token) >> r.shift
	lo, hi := r.starts[bucket], r.starts[bucket+1]
	for lo < hi {
		mid := (lo + hi) / 2
		if r.vnodes[mid].token < token {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return int(lo)
}

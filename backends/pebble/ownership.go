package pebble

import (
	"fmt"
	"sync"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// ownership knows of which tokens the node is a replica, for as long as the node may also hold other keys: during a
// migration, and until the node's cleanup. The zero value is ready, and safe for concurrent use.
type ownership struct {
	mu         sync.Mutex
	topologyID coord.TopologyID
	owned      *ownedSpans // owned belongs to the topology with that id.
}

// ownedSpans has the tokens of one node in one ring, and is safe for concurrent use.
type ownedSpans struct {
	node string
	ring *ring.Ring

	mu       sync.Mutex
	byFactor map[int][]ring.Span
}

// in returns a node's tokens in a topology, or nil if the node holds only keys of which it is a replica.
func (o *ownership) in(stored storedTopology, node string) (*ownedSpans, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(stored.Encoded) == 0 {
		return nil, nil
	}
	if stored.ID == o.topologyID {
		return o.owned, nil
	}

	t, err := coord.DecodeTopology(stored.Encoded)
	if err != nil {
		return nil, err
	}
	var owned *ownedSpans
	if self := t.Node(node); self != nil && (t.Current() != nil || self.CleanupEpoch != 0) {
		ringOf := t.Ring
		if t.CountsByNextRing() {
			ringOf = t.NextRing
		}
		placement, err := ringOf()
		if err != nil {
			return nil, fmt.Errorf("build the ring of topology %d: %w", t.Version, err)
		}
		owned = &ownedSpans{node: node, ring: placement, byFactor: map[int][]ring.Span{}}
	}
	o.topologyID = stored.ID
	o.owned = owned
	return owned, nil
}

// of returns the sorted spans of which the node is a replica at a replication factor. The caller must not change them.
func (s *ownedSpans) of(factor int) []ring.Span {
	s.mu.Lock()
	defer s.mu.Unlock()
	spans, known := s.byFactor[factor]
	if !known {
		spans = s.ring.SpansOf(s.node, factor)
		s.byFactor[factor] = spans
	}
	return spans
}

// ownedSizes returns what the node keeps in each keyspace as a replica, or false if the tree is not counted.
func (n *Node) ownedSizes(keyspaces []string) (sizes []coord.Usage, known bool) {
	owned, err := n.ownership.in(n.catalog.storedTopology(), n.opts.ID)
	if err != nil || owned == nil {
		// Without a ring, all keys count. A size that is too high is better than a quota that nobody enforces.
		return n.tree.Sizes(keyspaces)
	}
	return n.tree.SizesWithin(keyspaces, func(keyspace string) []ring.Span {
		factor := n.catalog.replicationFactor(keyspace)
		if factor == 0 {
			return []ring.Span{ring.Everything()} // The node may be a replica of any key.
		}
		return owned.of(factor)
	})
}

package cluster

import (
	"context"
	"sort"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// limitTo makes the scan ask only the replicas of a span. It must select no key outside of the span.
func (s *MemberScan) limitTo(span ring.Span) {
	v := s.View
	s.scope.span = span
	s.Nodes = v.voters(s.scope)

	s.fullyReplicated = len(s.Nodes) == s.scope.rf
	if s.fullyReplicated && v.Migration != nil {
		// The number of nodes says too little, because one of them may be lost, or replace one that is.
		s.fullyReplicated = span != ring.Everything() && v.hasWholeSets(s.scope)
	}
}

// hasWholeSets reports whether all current and future replica sets of a scan have its replication factor of voters.
func (v *View) hasWholeSets(scope scanScope) bool {
	for quorum := range v.quorums(scope) {
		if len(quorum.voters) != scope.rf {
			return false
		}
	}
	return true
}

// OnlyReplicasOf spares the nodes that cannot hold a key, for a scan whose range has no other name.
func (s *MemberScan) OnlyReplicasOf(t *coord.Tenant, key string) {
	token := t.Token(key)
	s.limitTo(ring.Span{First: token, Last: token})
}

// OnlyKeys makes the scan ask, and need, only the replicas of some keys. Each request must name exactly these.
func (s *MemberScan) OnlyKeys(t *coord.Tenant, keys []coord.Position) {
	tokens := make([]ring.Token, len(keys))
	for i := range keys {
		tokens[i] = keys[i].Token
	}
	s.scope.tokens = &tokens
	s.acrossTags = false
	s.limitTo(ring.Span{First: tokens[0], Last: tokens[0]})
	if s.fullyReplicated {
		return
	}

	s.keysOn = map[*Peer][]coord.Position{}
	var where Placement
	for _, key := range keys {
		s.View.Place(&where, t.Keyspace, key.Token, t.ReplicationFactor)
		for _, p := range where.Peers() {
			s.keysOn[p] = append(s.keysOn[p], key)
		}
	}
}

// KeysOn returns those of the scan's named keys that a node can hold.
func (s *MemberScan) KeysOn(p *Peer, all []coord.Position) []coord.Position {
	if keys := s.keysOn[p]; keys != nil {
		return keys
	}
	return all
}

// askForNextKeys gets a page in the order of names, if the node has too many named keys for one request.
func (s *MemberScan) askForNextKeys(ctx context.Context, p *Peer, req coord.ListRequest) (coord.ScanPage, error) {
	rest := req.Keys
	if req.After != nil {
		passed := sort.Search(len(rest), func(i int) bool { return rest[i].Key > req.After.Key })
		rest = rest[min(passed, len(rest)-1):] // A request without keys would list all.
	}
	req.Keys = rest[:min(len(rest), coord.MaxNamedKeys)]

	page, err := Ask(ctx, s.View, p, req)
	if page.Next == nil && len(req.Keys) < len(rest) {
		last := req.Keys[len(req.Keys)-1]
		last.Keyspace = req.Keyspace
		page.Next = &last
	}
	return page, err
}

// Suffice reports whether the responses of some nodes are enough for a page.
func (s *MemberScan) Suffice(nodes []*Peer) bool { return s.View.unmetQuorum(s.scope, nodes) == nil }

// FullyReplicated reports whether each of Nodes is a replica of every key in the scan, and none of those keys moves.
func (s *MemberScan) FullyReplicated() bool { return s.fullyReplicated }

// extendPartition continues the scans that a large partition has cut short. Each node was asked for a share of the
// page, but neighbouring keys with one tag are all on the same few nodes. Those nodes now get the rest of the whole
// request's limits. If one of them fails, its response stays unchanged, and the page is shorter.
func extendPartition(
	ctx context.Context, whole, share *coord.ListRequest, responses []ScanResponse,
	send func(context.Context, *Peer, coord.ListRequest) (coord.ScanPage, error),
) {
	// The merged page ends where the shortest response ends.
	var shortest *coord.ScanPage
	for i := range responses {
		page := &responses[i].Page
		if page.Next != nil && (shortest == nil || whole.Order.Compare(*page.Next, *shortest.Next) < 0) {
			shortest = page
		}
	}
	if shortest == nil || len(shortest.Items) == 0 {
		return
	}
	inPartition := func(at *coord.Position) bool { return (at.Token^shortest.Next.Token)>>(64-ring.PartitionBits) == 0 }
	if middle := &shortest.Items[(len(shortest.Items)-1)/2]; !inPartition(&middle.Position) {
		return // Small partitions spread like single keys.
	}
	end := nthPosition(whole.Order, responses, whole.Limit)
	if end != nil && whole.Order.Compare(*shortest.Next, *end) >= 0 {
		return // The page is full.
	}

	short := map[*Peer]*coord.ScanPage{}
	for i := range responses {
		if page := &responses[i].Page; page.Next != nil && inPartition(page.Next) {
			short[responses[i].Peer] = page
		}
	}
	// A limit of 0 has a meaning of its own, so no other limit may fall to 0.
	restOf := func(all, used int) int { return max(all-used, min(all, 1)) }
	appendPages(ctx, short, func(ctx context.Context, p *Peer) (coord.ScanPage, error) {
		rest := *whole
		rest.After = short[p].Next
		rest.Limit = restOf(whole.Limit, len(short[p].Items))
		rest.MaxVisited = restOf(whole.MaxVisited, short[p].Visited)
		rest.ValueBytes = restOf(whole.ValueBytes, share.ValueBytes)
		return send(ctx, p, rest)
	})
}

package cluster

import (
	"context"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/ring"
)

// spanReplicas says where the keys of a narrow span are, such as those of a partition.
type spanReplicas struct {
	ring.Span
	// sets are the replica sets from before the topology change in progress.
	// There are several if a virtual node lies inside the span.
	sets  [][]*Peer
	moves bool // moves is set if the change may give a key of the span other replicas, or other quorums.
}

// limitTo makes the scan ask only the intact replicas of a narrow span. It must select no key outside of the span.
func (s *MemberScan) limitTo(t *coord.Tenant, span ring.Span) {
	v := s.View
	s.span = &spanReplicas{Span: span}
	s.Nodes = nil
	for _, indexes := range v.Ring.ReplicaSets(span, s.ReplicationFactor) {
		set := Pick(v.Members, indexes)
		s.span.sets = append(s.span.sets, set)
		s.Nodes = Union(s.Nodes, set)
	}
	if v.Migration == nil {
		return
	}

	s.span.moves = v.Migration.Kind == coord.MigrationResize && v.Migration.Keyspace == t.Keyspace
	if v.Next != nil {
		next := v.Next.ReplicaSets(span, s.ReplicationFactor)
		stays := len(next) == 1 && Common(s.Nodes, Pick(v.NextMembers, next[0])) == len(s.Nodes)
		s.span.moves = s.span.moves || !stays
	}
	s.Nodes = slices.DeleteFunc(s.Nodes, func(p *Peer) bool { return topology.LostAnywhere(v.Migration, p.Node.ID) })
}

// OnlyReplicasOf spares the nodes that cannot hold a key, for a scan whose range has no other name.
func (s *MemberScan) OnlyReplicasOf(t *coord.Tenant, key string) {
	token := t.Token(key)
	s.limitTo(t, ring.Span{First: token, Last: token})
}

// FullyReplicated reports whether each of Nodes is a replica of every key in the scan, and none of those keys moves.
func (s *MemberScan) FullyReplicated() bool {
	if s.span == nil {
		return len(s.View.Members) == s.ReplicationFactor && s.View.Migration == nil
	}
	return len(s.span.sets) == 1 && len(s.Nodes) == s.ReplicationFactor && !s.span.moves
}

// covers reports whether the responses of some nodes suffice for a page.
func (s *MemberScan) covers(responded []*Peer) bool {
	if s.span == nil {
		return s.View.Covers(s.ReplicationFactor, responded)
	}
	return s.unmetSet(responded) == nil
}

// checkCoverage returns a *coord.QuorumError unless the nodes without an error suffice. errs[i] belongs to Nodes[i].
func (s *MemberScan) checkCoverage(errs []error) error {
	const phase = "list keys"
	if s.span == nil {
		return s.View.CheckCoverage(phase, s.ReplicationFactor, s.Nodes, errs)
	}
	if set := s.unmetSet(Succeeded(s.Nodes, errs)); set != nil {
		return quorumError(phase, set, s.quorumOf(set), s.Nodes, errs)
	}
	return nil
}

// unmetSet returns a replica set of the span of which too few nodes have responded, or nil.
func (s *MemberScan) unmetSet(responded []*Peer) []*Peer {
	for _, set := range s.span.sets {
		if Common(set, responded) < s.quorumOf(set) {
			return set
		}
	}
	return nil
}

// quorumOf returns how many nodes of a replica set must respond, which is as many as for a read.
//
// With an even replication factor, half of the set would meet every write of this epoch. But a migration may have told
// only the other half of a newer ring, and the scan asks no further node that could reject its epoch.
func (s *MemberScan) quorumOf(set []*Peer) int {
	if intact := Common(set, s.Nodes); intact < s.ReplicationFactor {
		return protocol.Fence(len(set), s.ReplicationFactor)
	}
	return coord.Majority(s.ReplicationFactor)
}

// extendPartition continues the scans that a large partition has cut short. Each node was asked for a share of the
// page, but neighbouring keys with one tag are all on the same few nodes. Those nodes now get the rest of the whole
// request's limits. If one of them fails, its response stays unchanged, and the page is shorter.
func extendPartition(
	ctx context.Context, whole, share *coord.ScanRequest, responses []ScanResponse,
	send func(context.Context, *Peer, coord.ScanRequest) (coord.ScanPage, error),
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

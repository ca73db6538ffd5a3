package cluster

import (
	"math/bits"
	"slices"

	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// ReplicaRange is a token span and the span's replicas for the highest replication factor in use.
type ReplicaRange struct {
	ring.Span
	Replicas []*Peer
}

// Split divides the range into about n parts. It cuts at multiples of a power of two, where the leaves of the
// nodes' hash trees end too. A cut within a leaf would make the nodes read that leaf's records.
func (s ReplicaRange) Split(n uint64) (parts []ReplicaRange) {
	mask := ring.Token(1)<<bits.Len64(uint64(s.Last-s.First)/n) - 1
	for first := s.First; ; {
		last := min(first|mask, s.Last)
		parts = append(parts, ReplicaRange{Span: ring.Span{First: first, Last: last}, Replicas: s.Replicas})
		if last == s.Last {
			return parts
		}
		first = last + 1
	}
}

// ReplicaRanges divides a span into parts whose keys share the same replicas. most is the replication factor.
func (v *View) ReplicaRanges(span ring.Span, most int) (all []ReplicaRange) {
	if len(v.Members) == 0 || most == 0 {
		return nil
	}
	for _, r := range ring.Ranges(v.Ring, most, v.Ring, most) {
		if !r.Overlaps(span) {
			continue
		}
		s := ring.Span{First: max(r.First, span.First), Last: min(r.Last, span.Last)}
		all = append(all, ReplicaRange{s, Pick(v.Members, r.Old)})
	}
	return all
}

// Pick returns the peers at the given indexes.
func Pick(peers []*Peer, at []uint32) []*Peer {
	picked := make([]*Peer, len(at))
	for i, n := range at {
		picked[i] = peers[n]
	}
	return picked
}

// First returns the first n peers. The first n replicas of a range are the replicas for replication factor n.
func First(peers []*Peer, n int) []*Peer { return peers[:min(n, len(peers))] }

// Natural returns a key's replicas in the ring's order.
func (v *View) Natural(token ring.Token, rf int) []*Peer {
	var nodes [protocol.MaxTargets]uint32
	return Pick(v.Members, v.Ring.Replicas(nodes[:0], token, min(rf, protocol.MaxTargets)))
}

// Common counts the peers that are also among the others.
func Common(peers, others []*Peer) (n int) {
	for _, p := range peers {
		if slices.Contains(others, p) {
			n++
		}
	}
	return n
}

// Without returns a copy of peers that lacks the others.
func Without(peers, others []*Peer) []*Peer {
	return slices.DeleteFunc(slices.Clone(peers), Among(others))
}

// Union appends to peers those of the others that peers lacks.
func Union(peers, others []*Peer) []*Peer { return append(peers, Without(others, peers)...) }

// Among returns a function that reports whether a node is one of the peers.
func Among(peers []*Peer) func(*Peer) bool {
	return func(p *Peer) bool { return slices.Contains(peers, p) }
}

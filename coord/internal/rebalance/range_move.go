package rebalance

import (
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/ring"
)

// rangeMove is a span of tokens whose replicas are changed by a topology change.
type rangeMove struct {
	m       *coord.Migration
	factors []int // factors are the replication factors before the change.
	ring.Span
	// old and new are the replicas for the highest replication factor in use, in the ring's order.
	old, new []*cluster.Peer
}

// rangeMoves lists the spans that the migration in progress moves, in token order.
// factors are the replication factors in use, in ascending order.
func rangeMoves(v *cluster.View, factors []int) []rangeMove {
	m := v.Migration
	if m == nil || len(factors) == 0 || len(v.Members) == 0 {
		return nil
	}
	next := v.Next
	members := v.NextMembers
	if next == nil {
		next = v.Ring
		members = v.Members
	}
	if len(members) == 0 {
		return nil
	}

	// The replicas for a lower factor are the first of those for a higher one, so the highest factor covers all
	// tenants.
	most := slices.Max(factors)
	from, to := most, most
	if m.Kind == coord.MigrationResize {
		from, to = m.From, m.To
	}
	var moved []rangeMove
	for _, r := range ring.Ranges(v.Ring, from, next, to) {
		for _, span := range splitAtDamage(r.Span, m) {
			s := rangeMove{m, factors, span, cluster.Pick(v.Members, r.Old), cluster.Pick(members, r.New)}
			if m.Kind == coord.MigrationResize || slices.ContainsFunc(factors, s.moves) {
				moved = append(moved, s)
			}
		}
	}
	return moved
}

// lost reports whether a migration treats p's data in the span as lost.
func (s *rangeMove) lost(p *cluster.Peer) bool {
	return topology.LostAt(s.m, p.Node.ID, s.First)
}

// moves reports whether the keys of a tenant with rf replicas move.
func (s *rangeMove) moves(rf int) bool {
	old := cluster.First(s.old, rf)
	new := cluster.First(s.new, rf)
	return len(old) != len(new) || cluster.Common(old, new) < len(old) || slices.ContainsFunc(old, s.lost)
}

// asked returns all nodes that may hold data of the span.
func (s *rangeMove) asked() []*cluster.Peer {
	var all []*cluster.Peer
	for _, p := range s.old {
		if !s.lost(p) || slices.Contains(s.new, p) {
			all = append(all, p)
		}
	}
	return cluster.Union(all, s.new)
}

// fenced returns an error unless every quorum of the old replicas includes a node that responded to a scan at the
// migration's epoch. A scanned node rejects older epochs from then on. So the responses contain every write that
// was acknowledged at an older epoch, and no further write can be acknowledged at an older epoch.
func (s *rangeMove) fenced(responded func(*cluster.Peer) bool) error {
	m := s.m
	factors := s.factors
	if m.Kind == coord.MigrationResize {
		factors = []int{m.From}
	}

	for _, rf := range factors {
		old := cluster.First(s.old, rf)
		have := 0
		left := 0
		for _, p := range old {
			if !s.lost(p) {
				left++
			}
		}

		need := protocol.Fence(len(old), rf)
		if m.AcceptLoss {
			need = min(need, 1)
		}
		if m.AcceptLoss || len(m.AlsoLost) > 0 || (m.Kind == coord.MigrationReplace && m.Older == 0 && !m.Partial) {
			need = min(need, left) // The copy needs no more old replicas than have survived, even if that is none.
		}

		for _, p := range old {
			if !s.lost(p) && responded(p) {
				have++
			}
		}
		if have < need {
			return fmt.Errorf("%w: %d of %d required replicas responded to the scan, of %s",
				coord.ErrReplicaUnavailable, have, need, nodeNames(old))
		}
	}
	return nil
}

// share returns the fraction of the ring that the spans cover, up to a position, or in total if upTo is nil.
func share(moves []rangeMove, upTo *coord.Position) (part float64) {
	for i := range moves {
		s := moves[i].Span
		if upTo != nil {
			if upTo.Token <= s.First {
				break
			}
			s.Last = min(s.Last, upTo.Token)
		}
		part += s.Share()
	}
	return part
}

// allFenced returns the first error of rangeMove.fenced.
func allFenced(moves []rangeMove, responded func(*cluster.Peer) bool) error {
	for _, s := range moves {
		if err := s.fenced(responded); err != nil {
			return err
		}
	}
	return nil
}

func nodeNames(peers []*cluster.Peer) (names []string) {
	for _, p := range peers {
		names = append(names, p.Node.ID)
	}
	return names
}

package engine

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
	"github.com/pairdb/coordinator/ring"
)

// shift is a span of tokens whose replicas are changed by a topology change.
type shift struct {
	ring.Span
	old, new []*peer // for the greatest replication factor in use, in the ring's order
}

// shifts lists what the topology change in progress moves, in order. Factors
// are the replication factors in use, in ascending order.
func (v *view) shifts(factors []int) []shift {
	m := v.change
	if m == nil || len(factors) == 0 || len(v.members) == 0 {
		return nil
	}
	next, members := v.next, v.nextMembers
	if next == nil {
		next, members = v.ring, v.members
	}
	if len(members) == 0 {
		return nil
	}
	most := factors[len(factors)-1]
	from, to := most, most
	if m.Kind == coord.MigrationResize {
		from, to = m.From, m.To
	}
	var moved []shift
	for _, r := range ring.Ranges(v.ring, from, next, to) {
		s := shift{r.Span, pick(v.members, r.Old), pick(members, r.New)}
		if m.Kind == coord.MigrationResize || slices.ContainsFunc(factors, func(rf int) bool { return s.moves(rf, lostNode(m)) }) {
			moved = append(moved, s)
		}
	}
	return moved
}

func pick(peers []*peer, at []uint32) []*peer {
	picked := make([]*peer, len(at))
	for i, n := range at {
		picked[i] = peers[n]
	}
	return picked
}

func first(peers []*peer, n int) []*peer { return peers[:min(n, len(peers))] }

// moves reports whether the keys of a tenant with rf replicas move.
func (s *shift) moves(rf int, lost string) bool {
	old, new := first(s.old, rf), first(s.new, rf)
	if len(old) != len(new) {
		return true
	}
	for _, p := range old {
		if p.node.ID == lost || !contains(new, p) {
			return true
		}
	}
	return false
}

// asked returns all nodes that may hold data of the span.
func (s *shift) asked(m *coord.Migration) []*peer {
	var all []*peer
	for _, p := range append(slices.Clone(s.old), s.new...) {
		if !contains(all, p) && (p.node.ID != lostNode(m) || contains(s.new, p)) {
			all = append(all, p)
		}
	}
	return all
}

// fenced returns an error unless every quorum of the old replicas includes a
// node that answered a scan at the change's epoch. These nodes refuse older
// epochs from then on. So the answers contain everything that was acknowledged
// at an older epoch, and nothing more can be acknowledged there. Factors are
// the replication factors in use.
func (s *shift) fenced(m *coord.Migration, factors []int, answered func(*peer) bool) error {
	if m.Kind == coord.MigrationResize {
		factors = []int{m.From}
	}
	if mutant.Planted == mutant.NoFence {
		return nil
	}
	for _, rf := range factors {
		old, have, left := first(s.old, rf), 0, 0
		for _, p := range old {
			if p.node.ID != lostNode(m) {
				left++
			}
		}
		need := fence(len(old), rf)
		if m.AcceptLoss {
			need = min(need, 1)
		}
		if m.AcceptLoss || m.Kind == coord.MigrationReplace && m.Older == 0 {
			need = min(need, left) // what had no other replica is lost already
		}
		if mutant.Planted == mutant.CopyFromOne {
			need = 1
		}
		for _, p := range old {
			if p.node.ID != lostNode(m) && answered(p) {
				have++
			}
		}
		if have < need {
			return fmt.Errorf("%w: %d of %d required replicas answered the scan, of %s", coord.ErrReplicaUnavailable, have, need, nodeNames(old))
		}
	}
	return nil
}

func nodeNames(peers []*peer) []string {
	names := make([]string, len(peers))
	for i, p := range peers {
		names[i] = p.node.ID
	}
	return names
}

// share returns the share of all tokens that the spans contain, up to a
// position.
func share(shifts []shift, upTo *coord.Position) (part float64) {
	for i := range shifts {
		s := shifts[i].Span
		if upTo != nil {
			if cmp.Compare(upTo.Token, s.First) <= 0 {
				break
			}
			s.Last = min(s.Last, upTo.Token)
		}
		part += s.Share()
	}
	return part
}

package ring

import (
	"slices"
)

// Range is a span of tokens that share one replica list in the old ring, and one replica list in the new ring.
type Range struct {
	Span
	// Old and New are the replicas in the two rings, in order of preference, as indexes into Ring.Nodes.
	// A ring with too few nodes yields fewer replicas than requested.
	Old, New []uint32
}

// Ranges divides all tokens into spans, in order. All tokens of a span have
// the same rf replicas in r, and the same nextRF replicas in next. Adjacent
// spans differ. Both rings must have nodes.
func Ranges(r *Ring, rf int, next *Ring, nextRF int) []Range {
	bounds := make([]Token, 0, len(r.vnodes)+len(next.vnodes)+1)
	for _, v := range slices.Concat(r.vnodes, next.vnodes) {
		bounds = append(bounds, v.token)
	}
	// Tokens after the last virtual node wrap around to the first virtual node.
	bounds = append(bounds, ^Token(0))
	slices.Sort(bounds)
	bounds = slices.Compact(bounds)
	ranges := make([]Range, 0, len(bounds))
	first := Token(0)
	for _, last := range bounds {
		old := r.Replicas(nil, last, rf)
		new := next.Replicas(nil, last, nextRF)
		if n := len(ranges); n > 0 && slices.Equal(ranges[n-1].Old, old) && slices.Equal(ranges[n-1].New, new) {
			ranges[n-1].Last = last
		} else {
			ranges = append(ranges, Range{Span{first, last}, old, new})
		}
		first = last + 1
	}
	return ranges
}

// SpansOf returns the sorted spans of which the node with an id is one of rf replicas. Adjacent spans are joined.
func (r *Ring) SpansOf(id string, rf int) (spans []Span) {
	node := slices.IndexFunc(r.nodes, func(n Node) bool { return n.ID == id })
	if node < 0 {
		return nil
	}
	for _, part := range Ranges(r, rf, r, rf) {
		if !slices.Contains(part.Old, uint32(node)) {
			continue
		}
		if last := len(spans) - 1; last >= 0 && spans[last].Last+1 == part.First {
			spans[last].Last = part.Last
		} else {
			spans = append(spans, part.Span)
		}
	}
	return spans
}

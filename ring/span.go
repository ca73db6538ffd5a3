package ring

import (
	"cmp"
	"slices"
)

// Span contains the tokens from First to Last, both included. A span never wraps around the end of the ring.
type Span struct{ First, Last Token }

// Everything returns the span of all tokens.
func Everything() Span { return Span{0, ^Token(0)} }

// Contains reports whether t is in the span.
func (s Span) Contains(t Token) bool { return s.First <= t && t <= s.Last }

// Share returns the share of all tokens that the span contains, from 0 to 1.
func (s Span) Share() float64 { return (float64(s.Last-s.First) + 1) / (1 << 63) / 2 }

// Overlaps reports whether two spans have a token in common.
func (s Span) Overlaps(o Span) bool { return s.First <= o.Last && o.First <= s.Last }

// Share returns the share of all tokens that disjoint spans contain, from 0 to 1.
func Share(spans []Span) (share float64) {
	for _, s := range spans {
		share += s.Share()
	}
	return share
}

// Union merges spans into at most limit sorted, disjoint spans. If an exact union needs more spans,
// the last span of the result also covers the tokens between the remaining spans.
func Union(spans []Span, limit int) (union []Span) {
	for _, s := range slices.SortedFunc(slices.Values(spans), func(a, b Span) int {
		return cmp.Compare(a.First, b.First)
	}) {
		if last := len(union) - 1; last >= 0 && (len(union) >= limit || union[last].Overlaps(s)) {
			union[last].Last = max(union[last].Last, s.Last)
		} else {
			union = append(union, s)
		}
	}
	return union
}

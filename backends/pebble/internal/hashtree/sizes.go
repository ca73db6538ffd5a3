package hashtree

import (
	"maps"
	"math"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// SpanSizes returns the keys and bytes of each keyspace in a span, or of only one if that is named. A leaf that lies
// partly in the span counts in proportion to its tokens. The result is meaningless until the tree is counted.
func (t *Tree) SpanSizes(span ring.Span, only string) coord.SpanChecksums {
	sums := map[string]coord.KeyspaceChecksum{}
	for {
		last := t.addLeafSizes(span, only, sums)
		if last >= span.Last {
			break
		}
		span.First = last + 1
	}

	sizes := make(coord.SpanChecksums, 0, len(sums))
	for _, name := range slices.Sorted(maps.Keys(sums)) {
		sizes = append(sizes, sums[name])
	}
	return sizes
}

// addLeafSizes adds the first leaf of a span, and returns the leaf's last token. Commits wait for one leaf at most.
func (t *Tree) addLeafSizes(span ring.Span, only string, sums map[string]coord.KeyspaceChecksum) ring.Token {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := t.leafOf(span.First)
	whole := t.span(at)
	part := ring.Span{First: span.First, Last: min(span.Last, whole.Last)}.Share() / whole.Share()

	for _, e := range t.leaves[at].entries {
		if name := e.keyspace.Value(); only == "" || name == only {
			sum := sums[name]
			sum.Keyspace = name
			sum.Keys += int64(math.Round(part * float64(e.keys)))
			sum.Bytes += int64(math.Round(part * float64(e.bytes)))
			sums[name] = sum
		}
	}
	return whole.Last
}

package hashtree

import (
	"maps"
	"math"
	"slices"
	"sort"
	"unique"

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

// SizesWithin is like Sizes, but counts only the keys that lie within a keyspace's spans, which are sorted and
// disjoint. A leaf counts in full if any of its tokens does.
//
// A leaf does not tell live keys from others. So the result assumes that both kinds are mixed in the same way inside
// and outside the spans. It is exact if all keys are live, or if all lie on one side.
func (t *Tree) SizesWithin(keyspaces []string, spans func(keyspace string) []ring.Span) ([]coord.Usage, bool) {
	if len(keyspaces) == 0 {
		return t.Sizes(nil)
	}
	c := census{first: slices.Min(keyspaces), last: slices.Max(keyspaces), splits: map[unique.Handle[string]]*split{}}
	for _, name := range keyspaces {
		c.splits[unique.Make(name)] = &split{spans: spans(name)}
	}
	for from, more := ring.Token(0), true; more; {
		from, more = t.addToCensus(from, &c)
	}

	sizes, known := t.Sizes(keyspaces)
	for i, name := range keyspaces {
		sizes[i] = c.splits[unique.Make(name)].partInside(sizes[i])
	}
	return sizes, known
}

// census is a pass over the leaves for some keyspaces.
type census struct {
	first, last string // first and last are the lowest and the highest of the keyspaces.
	splits      map[unique.Handle[string]]*split
}

// split is how much of a keyspace lies inside some spans, and outside them.
type split struct {
	spans           []ring.Span
	inside, outside amount
}

// amount is a number of keys, and the size of their names and values.
type amount struct{ keys, bytes int64 }

// addToCensus adds some leaves, and returns the token at which to continue, if any.
func (t *Tree) addToCensus(from ring.Token, c *census) (next ring.Token, more bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for at, work := t.leafOf(from), 0; at < len(t.leaves); at++ {
		if work >= workAtOnce {
			return t.leaves[at].first, true
		}
		work += 1 + c.addLeaf(t.span(at), t.leaves[at].entries)
	}
	return 0, false
}

// addLeaf adds the entries of the census's keyspaces, and returns how many entries it has visited.
func (c *census) addLeaf(leaf ring.Span, entries []entry) (visited int) {
	// A call for one tenant must not visit the entries of all others.
	from := sort.Search(len(entries), func(i int) bool { return entries[i].keyspace.Value() >= c.first })
	for _, e := range entries[from:] {
		if e.keyspace.Value() > c.last {
			break
		}
		if s := c.splits[e.keyspace]; s != nil {
			s.add(leaf, e)
		}
		visited++
	}
	return visited
}

func (s *split) add(leaf ring.Span, e entry) {
	side := &s.outside
	at := sort.Search(len(s.spans), func(i int) bool { return s.spans[i].Last >= leaf.First })
	if at < len(s.spans) && s.spans[at].Overlaps(leaf) {
		side = &s.inside
	}
	side.keys += e.keys
	side.bytes += e.bytes - e.keys*KeyBytes(&coord.Position{Keyspace: e.keyspace.Value()}, 0)
}

// partInside returns the part of the keyspace's size that lies inside the spans.
func (s *split) partInside(whole coord.Usage) coord.Usage {
	if s.outside.keys <= 0 {
		return whole
	}
	part := func(size, inside, outside int64) int64 {
		return int64(math.Round(float64(size) * float64(inside) / float64(max(inside+outside, 1))))
	}
	// Tombstones, leases and records are small, so their sizes follow the number of keys, and not the large values.
	byKeys := func(size int64) int64 { return part(size, s.inside.keys, s.outside.keys) }
	return coord.Usage{
		// The limit keeps out copies that have arrived since their leaves were visited.
		Live:              min(part(whole.Live, s.inside.bytes, s.outside.bytes), s.inside.bytes),
		LeasesAndReceipts: byKeys(whole.LeasesAndReceipts),
		Tombstones:        byKeys(whole.Tombstones),
		Transient:         byKeys(whole.Transient),
		Leases:            byKeys(whole.Leases),
		EndedLeases:       byKeys(whole.EndedLeases),
		Stamped:           byKeys(whole.Stamped),
	}
}

package hashtree

import (
	"math/bits"

	"github.com/pairdb/coordinator/ring"
)

const (
	// The capacity of a leaf lies between minLeafKeys and maxLeafKeys (see counts.capacity).
	minLeafKeys = 2 << 10
	maxLeafKeys = 128 << 10
	// Full leaves for all of a node's keys would take one in fullLeafShare of Limits.GridEntries.
	fullLeafShare = 32
	// A growing leaf is checked after every checkLeafEvery keys, because it may be impossible to divide.
	checkLeafEvery = 512
)

// capacity returns how many keys of one keyspace a leaf with the given number of entries may have. Beyond that, the
// leaf is crowded. Each half may need all the entries again, so a leaf of many keyspaces is divided later.
func (c *counts) capacity(entries int) int64 {
	keysPerEntry := c.totals.Keys * fullLeafShare / int64(max(c.limits.GridEntries, 1))
	return min(max(keysPerEntry*int64(entries), minLeafKeys), maxLeafKeys)
}

// mostKeys returns the number of keys of the leaf's largest keyspace.
func (l *leaf) mostKeys() (keys int64) {
	for _, e := range l.entries {
		keys = max(keys, e.keys)
	}
	return keys
}

// staysDivided reports whether two adjacent leaves have too many keys to be merged. The margin keeps a leaf from being
// divided and merged again and again. The ring's edges need the memory more.
func (c *counts) staysDivided(a, b *leaf) bool {
	capacity := c.capacity(max(len(a.entries), len(b.entries)))
	return c.entries <= c.limits.MaxEntries && a.mostKeys()+b.mostKeys() > capacity/2
}

// SplitSignal returns a channel that receives when NextCrowded may have a new result, and after SignalSplit.
func (t *Tree) SplitSignal() <-chan struct{} { return t.splits }

// SignalSplit wakes whoever divides the leaves. Any goroutine may call it.
func (t *Tree) SignalSplit() { t.splits.Notify() }

// NextCrowded finds the first crowded leaf that begins at a token or later, and whose halves fit in memory.
// It returns the leaf's first half. The caller recounts that span, and calls Split.
func (t *Tree) NextCrowded(from ring.Token) (half ring.Span, found bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.totals.Counted {
		return half, false
	}

	room := (t.limits.GridEntries+t.limits.MaxEntries)/2 - t.entries // The rest is left for new edges and keyspaces.
	for at := t.leafOf(from); at < len(t.leaves); at++ {
		leaf := &t.leaves[at]
		if len(leaf.entries) > room || leaf.mostKeys() <= t.capacity(len(leaf.entries)) {
			continue
		}
		if span := t.span(at); span.First >= from && span.First < span.Last {
			return firstHalf(span), true
		}
	}
	return half, false
}

// firstHalf cuts a span of several tokens at a multiple of the highest possible power of two, as repair does.
func firstHalf(span ring.Span) ring.Span {
	highestDifference := bits.Len64(uint64(span.First^span.Last)) - 1
	return ring.Span{First: span.First, Last: span.First | (1<<highestDifference - 1)}
}

// Shorten ends a span with the leaf in which the span reaches about the given number of keys.
func (t *Tree) Shorten(span ring.Span, keys int64) ring.Span {
	t.mu.Lock()
	defer t.mu.Unlock()
	for at := t.leafOf(span.First); t.span(at).Last < span.Last; at++ {
		for _, e := range t.leaves[at].entries {
			keys -= e.keys
		}
		if keys <= 0 {
			return ring.Span{First: span.First, Last: t.span(at).Last}
		}
	}
	return span
}

// boundaries returns the first token of each leaf.
func (c *counts) boundaries() []ring.Token {
	tokens := make([]ring.Token, len(c.leaves))
	for at, leaf := range c.leaves {
		tokens[at] = leaf.first
	}
	return tokens
}

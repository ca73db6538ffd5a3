// Package gaps remembers intervals of Pebble's keys that a walk need not enter. No iterator enters a gap, so Pebble's
// own tombstones in it cost nothing either. What makes the keys of a gap uninteresting is up to the user, who must
// split a gap before a key in it becomes interesting.
//
// The invariant: each gap lies within intervals that were added, and has no key at which it was split since. Any gap
// may be forgotten, which bounds the memory of each keyspace, and of all together.
//
// The command "make test PART=node" tests this package.
package gaps

import (
	"bytes"
	"cmp"
	"container/heap"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Interval has the keys from Low, included, to High, excluded.
type Interval struct{ Low, High []byte }

// Empty reports whether the interval has no key.
func (i Interval) Empty() bool { return bytes.Compare(i.Low, i.High) >= 0 }

// Gap is an interval to skip. Its exported fields never change.
type Gap struct {
	Interval
	Grew  time.Duration // Grew is when the gap last got a key, by the user's clock.
	Names int           // Names estimates how many entries a walk saves.

	keyspace string
	shared   int // shared is the length of the common prefix of Low and High.
	place    int // place is the index in Set.byWorth.
}

// gapBytes estimates the memory of a gap without its keys.
const gapBytes = 160

func (g *Gap) size() int { return gapBytes + len(g.Low) + len(g.High) }

// Among gaps of at least longGap names, one that has grown in a later period is worth more. Otherwise a full set would
// keep the gaps of last year, and refuse the first part of each new one. Without periods, the gaps of one range would
// evict each other in every scan.
const (
	longGap = 256
	period  = 10 * time.Minute
)

// compareWorth orders gaps by the harm of forgetting them.
func compareWorth(a, b *Gap) int {
	if min(a.Names, b.Names) >= longGap && a.Grew/period != b.Grew/period {
		return cmp.Compare(a.Grew, b.Grew)
	}
	// Keys that are appended within a gap halve its estimate until nothing is left. The slivers between those keys
	// must go before the wide rest. The order is total, so that a full set does not swap equal gaps for ever.
	return cmp.Or(cmp.Compare(a.Names, b.Names), cmp.Compare(b.shared, a.shared), bytes.Compare(b.Low, a.Low))
}

// List has sorted gaps that do not touch each other. It is immutable.
type List []*Gap

// Search returns the indexes of the first gap that overlaps an interval, and of the first one above it.
func (l List) Search(keys Interval) (first, end int) {
	first = sort.Search(len(l), func(i int) bool { return bytes.Compare(l[i].High, keys.Low) > 0 })
	end = sort.Search(len(l), func(i int) bool { return bytes.Compare(l[i].Low, keys.High) >= 0 })
	return first, max(first, end)
}

// Within returns the gaps that overlap an interval.
func (l List) Within(keys Interval) List {
	first, end := l.Search(keys)
	return l[first:end]
}

// Covers reports whether an interval lies within a gap.
func (l List) Covers(keys Interval) bool {
	within := l.Within(keys)
	if len(within) != 1 {
		return false
	}
	return bytes.Compare(within[0].Low, keys.Low) <= 0 && bytes.Compare(keys.High, within[0].High) <= 0
}

// Widen returns an interval together with the gaps that it overlaps or touches.
func (l List) Widen(keys Interval) Interval {
	first := sort.Search(len(l), func(i int) bool { return bytes.Compare(l[i].High, keys.Low) >= 0 })
	if first < len(l) && bytes.Compare(l[first].Low, keys.Low) < 0 {
		keys.Low = l[first].Low
	}
	end := sort.Search(len(l), func(i int) bool { return bytes.Compare(l[i].Low, keys.High) > 0 })
	if end > 0 && bytes.Compare(l[end-1].High, keys.High) > 0 {
		keys.High = l[end-1].High
	}
	return keys
}

// Part returns the keys of an interval that lie just below gap i, or above the last gap if i is len(l).
// All gaps must overlap the interval. The first and the last part may be empty.
func (l List) Part(keys Interval, i int) Interval {
	if i > 0 {
		keys.Low = l[i-1].High
	}
	if i < len(l) {
		keys.High = l[i].Low
	}
	return keys
}

func (l List) size() (sum int) {
	for _, g := range l {
		sum += g.size()
	}
	return sum
}

// Set has the gaps of all keyspaces. Any goroutine may call Of and Bytes, but only one may call the other methods.
type Set struct {
	maxBytes, maxKeyspaceBytes int

	mu         sync.RWMutex
	byKeyspace map[string]List

	byWorth worthHeap
	bytes   atomic.Int64
}

// NewSet returns an empty set, with limits for the memory of all gaps, and of those of one keyspace.
func NewSet(maxBytes, maxKeyspaceBytes int) *Set {
	return &Set{maxBytes: maxBytes, maxKeyspaceBytes: maxKeyspaceBytes, byKeyspace: map[string]List{}}
}

// Of returns the present gaps of a keyspace.
func (s *Set) Of(keyspace string) List {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.byKeyspace[keyspace]
}

// Bytes estimates the memory of all gaps.
func (s *Set) Bytes() int { return int(s.bytes.Load()) }

// Add replaces the gaps within an interval by one gap, which has some further names. The interval must have the
// whole of each gap that it overlaps or touches. The set keeps the interval's slices.
func (s *Set) Add(keyspace string, keys Interval, names int, now time.Duration) {
	for _, g := range s.Of(keyspace).Within(keys) {
		names += g.Names
	}
	s.replace(keyspace, keys, &Gap{Interval: keys, Names: names, Grew: now})
	s.evict(keyspace)
}

// Split takes a key out of its gap, if it lies in one.
func (s *Set) Split(keyspace string, key []byte) {
	all := s.Of(keyspace)
	at, _ := all.Search(Interval{Low: key})
	if at == len(all) || bytes.Compare(key, all[at].Low) < 0 {
		return
	}

	whole := all[at]
	above := append(bytes.Clone(key), 0)
	halves := slices.DeleteFunc([]*Gap{
		{Interval: Interval{whole.Low, above[:len(key)]}, Grew: whole.Grew},
		{Interval: Interval{above, whole.High}, Grew: whole.Grew},
	}, (*Gap).Empty)
	for _, half := range halves {
		half.Names = whole.Names / len(halves)
	}
	s.replace(keyspace, whole.Interval, halves...)
	s.evict(keyspace)
}

// Clear forgets all gaps.
func (s *Set) Clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.byKeyspace)
	s.byWorth = nil
	s.bytes.Store(0)
}

// evict forgets the least gaps, until a keyspace and the whole set are within their limits.
func (s *Set) evict(keyspace string) {
	for s.Of(keyspace).size() > s.maxKeyspaceBytes {
		s.replace(keyspace, slices.MinFunc(s.Of(keyspace), compareWorth).Interval)
	}
	for s.Bytes() > s.maxBytes {
		least := s.byWorth[0]
		s.replace(least.keyspace, least.Interval)
	}
}

// replace puts new gaps in the place of those that overlap an interval.
func (s *Set) replace(keyspace string, keys Interval, with ...*Gap) {
	keyspace = strings.Clone(keyspace)
	old := s.Of(keyspace)
	first, end := old.Search(keys)
	for _, g := range old[first:end] {
		heap.Remove(&s.byWorth, g.place)
	}
	for _, g := range with {
		g.keyspace = keyspace
		g.shared = commonPrefix(g.Low, g.High)
		heap.Push(&s.byWorth, g)
	}
	s.bytes.Add(int64(List(with).size() - old[first:end].size()))

	all := slices.Concat(old[:first], with, old[end:])
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(all) == 0 {
		delete(s.byKeyspace, keyspace)
	} else {
		s.byKeyspace[keyspace] = all
	}
}

func commonPrefix(a, b []byte) (length int) {
	for length < min(len(a), len(b)) && a[length] == b[length] {
		length++
	}
	return length
}

// worthHeap implements heap.Interface, with the least gap first.
type worthHeap []*Gap

func (h worthHeap) Len() int           { return len(h) }
func (h worthHeap) Less(i, j int) bool { return compareWorth(h[i], h[j]) < 0 }

func (h worthHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].place = i
	h[j].place = j
}

func (h *worthHeap) Push(gap any) {
	g := gap.(*Gap)
	g.place = len(*h)
	*h = append(*h, g)
}

func (h *worthHeap) Pop() any {
	last := len(*h) - 1
	g := (*h)[last]
	*h = slices.Delete(*h, last, last+1)
	return g
}

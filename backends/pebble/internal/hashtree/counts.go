package hashtree

import (
	"slices"
	"sort"
	"strings"
	"unique"

	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

const lastToken = ^ring.Token(0)

// counts is the content of a tree, of a recount, or of a log that was replayed.
type counts struct {
	limits Limits
	edges  []ring.Token // edges is sorted, and is replaced but never changed.
	bits   uint8        // The grid has 2^bits leaves.

	leaves  []leaf  // leaves is sorted, and begins at token 0. Each leaf ends where the next begins.
	spare   []entry // spare is preallocated room, from which each empty leaf takes its first entry.
	entries int

	totals Totals
	sizes  sizes
	// Values that expire before this position in the expiry index do not count as live bytes.
	cutoff expiry.Position
}

type leaf struct {
	first   ring.Token
	entries []entry // entries is sorted by keyspace.
}

type entry struct {
	keyspace unique.Handle[string]
	keys     int64
	sum      uint64
	bytes    int64 // bytes is the sum of KeyBytes.
}

func (e *entry) empty() bool { return e.keys == 0 && e.sum == 0 && e.bytes == 0 }

// sizes holds what each keyspace stores, as counted for quotas. A size of zero has no entry.
type sizes map[string]*coord.Usage

func (s sizes) of(name string) coord.Usage {
	if size := s[name]; size != nil {
		return *size
	}
	return coord.Usage{}
}

// add adds n times a usage to a keyspace's size.
func (s sizes) add(name string, by coord.Usage, n int64) {
	if by == (coord.Usage{}) {
		return
	}
	size := s[name]
	if size == nil {
		size = new(coord.Usage)
		s[strings.Clone(name)] = size
	}
	size.Add(by, n)
	if *size == (coord.Usage{}) {
		delete(s, name)
	}
}

func (s sizes) addAll(growth map[string]coord.Usage) {
	for name, by := range growth {
		s.add(name, by, 1)
	}
}

// oneLeaf returns empty counts with a single leaf.
func oneLeaf(limits Limits) counts {
	return counts{limits: limits, leaves: make([]leaf, 1), sizes: sizes{}}
}

// blank returns empty counts with the edges and the cutoff of c, and the finest grid.
func (c *counts) blank() counts {
	blank := counts{limits: c.limits, edges: c.edges, bits: c.limits.Bits, sizes: sizes{}, cutoff: c.cutoff}
	blank.leaves = make([]leaf, 1<<blank.bits)
	for i := range blank.leaves {
		blank.leaves[i].first = ring.Token(i) << (64 - blank.bits)
	}
	blank.cutEmptyLeaves(c.edges)
	return blank
}

// delta is what a Change adds to the counts.
type delta struct {
	keys   int64 // keys, sum and bytes go to the key's leaf.
	sum    uint64
	bytes  int64
	size   coord.Usage
	totals Totals
}

func (c *counts) deltaOf(ch *Change) (d delta) {
	c.addVersion(&d, ch.Key, ch.Before, ch.SizeBefore, -1)
	c.addVersion(&d, ch.Key, ch.After, ch.SizeAfter, 1)
	if coord.IsReceiptKey(ch.Key.Key) {
		d.totals.Receipts = d.totals.Keys
	}
	if coord.IsInternalKey(ch.Key.Key) {
		d.totals.Internal = d.totals.Keys
	}
	return d
}

// addVersion adds a version with a value of the given length to d, or subtracts it if sign is -1.
func (c *counts) addVersion(d *delta, key *coord.Position, h *coord.Head, value int, sign int64) {
	if !h.Exists() {
		return
	}
	d.totals.Keys += sign
	d.totals.Bytes += sign * KeyBytes(key, value)
	expired := h.Expires != 0 && (expiry.Position{At: h.Expires, Key: *key}).Compare(c.cutoff) < 0
	d.size.Add(expiry.Usage(key.Key, h, value, expired), sign)

	if !coord.IsStampedKey(key.Key) { // Replicas drop stamped keys at different times, and need no repair for that.
		d.keys += sign
		d.bytes += sign * KeyBytes(key, value)
		d.sum ^= coord.VersionChecksum(key.Key, h)
	}
}

// apply adds a change. Now and then, it reports that the key's leaf is crowded.
func (c *counts) apply(ch *Change) (crowded bool) {
	d := c.deltaOf(ch)
	c.totals.add(d.totals)
	c.sizes.add(ch.Key.Keyspace, d.size, 1)
	if d.keys != 0 || d.sum != 0 || d.bytes != 0 {
		crowded = c.add(ch.Key.Token, ch.Key.Keyspace, d.keys, d.sum, d.bytes)
		c.fit()
	}
	return crowded
}

// add adds keys, a checksum and bytes to a keyspace's entry in the leaf of a token. The result is that of apply.
func (c *counts) add(token ring.Token, name string, keys int64, sum uint64, bytes int64) (crowded bool) {
	leaf := &c.leaves[c.leafOf(token)]
	i, found := slices.BinarySearchFunc(leaf.entries, name, func(e entry, name string) int {
		return strings.Compare(e.keyspace.Value(), name)
	})
	if !found {
		if cap(leaf.entries) == 0 {
			leaf.entries = c.firstEntry()
		}
		leaf.entries = slices.Insert(leaf.entries, i, entry{keyspace: unique.Make(name)})
		c.entries++
	}

	e := &leaf.entries[i]
	e.keys += keys
	e.sum ^= sum
	e.bytes += bytes
	if e.empty() {
		leaf.entries = slices.Delete(leaf.entries, i, i+1)
		c.entries--
		return false
	}
	return keys > 0 && e.keys%checkLeafEvery == 0 && e.keys > c.capacity(len(leaf.entries))
}

// firstEntry returns room for a leaf's first keyspace. Most leaves never need more, so many share one allocation.
func (c *counts) firstEntry() []entry {
	if len(c.spare) == 0 {
		c.spare = make([]entry, 256)
	}
	room := c.spare[:0:1]
	c.spare = c.spare[1:]
	return room
}

// leafOf returns the index of the leaf that contains a token.
func (c *counts) leafOf(token ring.Token) int {
	return sort.Search(len(c.leaves), func(i int) bool { return c.leaves[i].first > token }) - 1
}

// span returns the tokens of the leaf with an index.
func (c *counts) span(at int) ring.Span {
	if at == len(c.leaves)-1 {
		return ring.Span{First: c.leaves[at].first, Last: lastToken}
	}
	return ring.Span{First: c.leaves[at].first, Last: c.leaves[at+1].first - 1}
}

// fit merges leaves until the limits are kept.
func (c *counts) fit() {
	for c.bits > c.limits.Bits || (c.entries > c.limits.GridEntries && c.bits > 0) {
		c.bits--
		c.mergeLeaves()
	}

	if c.entries > c.limits.MaxEntries {
		c.mergeLeaves()
	}

	// Repair reads every range that shares a leaf. One growing leaf affects the fewest ranges.
	for c.entries > c.limits.MaxEntries && len(c.leaves) > 1 {
		last := len(c.leaves) - 1
		c.merge(&c.leaves[last-1], c.leaves[last])
		c.leaves = slices.Delete(c.leaves, last, last+1)
	}
}

// mergeLeaves merges each leaf that begins neither on the grid nor at an edge into the leaf before it,
// unless the two have too many keys.
func (c *counts) mergeLeaves() {
	kept := c.leaves[:1]
	for _, leaf := range c.leaves[1:] {
		previous := &kept[len(kept)-1]
		if onGrid := leaf.first<<c.bits == 0; onGrid || c.isEdge(leaf.first) || c.staysDivided(previous, &leaf) {
			kept = append(kept, leaf)
		} else {
			c.merge(previous, leaf)
		}
	}
	clear(c.leaves[len(kept):])
	c.leaves = kept
}

func (c *counts) isEdge(token ring.Token) bool {
	_, found := slices.BinarySearch(c.edges, token)
	return found
}

// merge adds the entries of a leaf, which the caller then removes, to another leaf.
func (c *counts) merge(into *leaf, from leaf) {
	c.entries -= len(into.entries) + len(from.entries)
	into.entries = combine(into.entries, from.entries, 1)
	c.entries += len(into.entries)
}

// combine returns the entries of a plus those of b, or minus those of b if sign is -1.
func combine(a, b []entry, sign int64) []entry {
	if len(b) == 0 {
		return a
	}
	all := make([]entry, 0, max(len(a), len(b)))
	for _, e := range b {
		for len(a) > 0 && a[0].keyspace.Value() < e.keyspace.Value() {
			all = append(all, a[0])
			a = a[1:]
		}
		e.keys *= sign
		e.bytes *= sign
		if len(a) > 0 && a[0].keyspace == e.keyspace {
			e.keys += a[0].keys
			e.bytes += a[0].bytes
			e.sum ^= a[0].sum
			a = a[1:]
		}
		if !e.empty() {
			all = append(all, e)
		}
	}
	return append(all, a...)
}

// cutEmptyLeaves begins a leaf at each of the sorted tokens that lies within an empty leaf, and returns those tokens.
func (c *counts) cutEmptyLeaves(tokens []ring.Token) (cuts []ring.Token) {
	for _, token := range tokens {
		if within := &c.leaves[c.leafOf(token)]; within.first != token && len(within.entries) == 0 {
			cuts = append(cuts, token)
		}
	}
	if len(cuts) == 0 {
		return nil
	}

	leaves := make([]leaf, 0, len(c.leaves)+len(cuts))
	copied := 0
	for _, token := range cuts {
		end := c.leafOf(token) + 1
		leaves = append(leaves, c.leaves[copied:end]...)
		leaves = append(leaves, leaf{first: token})
		copied = end
	}
	c.leaves = append(leaves, c.leaves[copied:]...)
	return cuts
}

// replace puts adjacent leaves, which end at the token last, in the place of all leaves that they overlap.
// What remains of a partly overlapped leaf is empty.
func (c *counts) replace(leaves []leaf, last ring.Token) {
	from := c.leafOf(leaves[0].first)
	to := c.leafOf(last)
	if c.leaves[from].first < leaves[0].first {
		leaves = slices.Insert(leaves, 0, leaf{first: c.leaves[from].first})
	}
	if c.span(to).Last > last {
		leaves = append(leaves, leaf{first: last + 1})
	}

	for _, old := range c.leaves[from : to+1] {
		c.entries -= len(old.entries)
	}
	for _, added := range leaves {
		c.entries += len(added.entries)
	}
	c.leaves = slices.Replace(c.leaves, from, to+1, leaves...)
}

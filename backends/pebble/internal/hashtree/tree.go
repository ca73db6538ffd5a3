// Package hashtree keeps the checksums and sizes of a storage node's keys in memory, for anti-entropy and quotas.
//
// A leaf covers the tokens that share a prefix. For each keyspace, a leaf stores the number of keys and the
// exclusive or of their coord.VersionChecksum. Both can be added up in any order. So a commit updates a leaf
// without reading other keys, and a snapshot can be counted in the background while commits continue.
//
// A tree with too many entries merges the leaves in pairs. More of a narrow span must then be read from the database.
package hashtree

import (
	"slices"
	"strings"
	"sync"
	"time"
	"unique"

	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Tree is the hash tree of one node. Tree is safe for concurrent use.
type Tree struct {
	maxEntries int

	mu      sync.Mutex
	bits    uint8 // bits is the length of the prefix that the tokens of a leaf share.
	leaves  [][]leafEntry
	spare   []leafEntry // spare is preallocated room, from which each empty leaf takes its first entry.
	entries int
	totals  Totals
	// sizes holds what each keyspace stores, as counted for quotas. Zero totals have no entry.
	sizes map[string]*coord.Usage
	// Values that expire before this position in the expiry index do not count as live bytes.
	horizon expiry.Position

	since    time.Duration // since is the node's uptime at the last commit in the snapshot that the tree is built from.
	snapshot *Tree         // snapshot is a second tree, which adds up a database snapshot during a rebuild.
}

// Totals describes all keys of a node. The numbers are too low, or even negative, while the tree is being built.
type Totals struct {
	Counted  bool // Counted is set once the tree covers all keys of the database.
	Keys     int64
	Bytes    int64 // Bytes estimates the disk space of the keys with their values and metadata (see KeyBytes).
	Receipts int64 // Receipts counts the keys for which coord.IsReceiptKey holds.
	Internal int64 // Internal counts the keys for which coord.IsInternalKey holds.
}

type leafEntry struct {
	keyspace unique.Handle[string]
	keys     int64
	sum      uint64
}

// EntryBytes is the memory that one keyspace takes in one leaf.
const EntryBytes = 24

// New returns a hash tree with 2^bits leaves, which reports no sizes or checksums until Complete or Empty is called.
func New(bits uint8, maxEntries int) *Tree {
	t := &Tree{maxEntries: maxEntries, bits: bits}
	t.clear()
	return t
}

// clear removes all entries and makes the tree incomplete. The caller holds t.mu.
func (t *Tree) clear() {
	t.totals = Totals{}
	t.leaves = make([][]leafEntry, 1<<t.bits)
	t.sizes = make(map[string]*coord.Usage)
	t.spare = nil
	t.entries = 0
}

// KeyBytes estimates the disk space of a key with its metadata and a value of the given length.
func KeyBytes(key *coord.Position, value int) int64 {
	return int64(coord.HeadBytes + len(key.Keyspace) + len(key.Key) + value)
}

// usage returns what a version adds to the size of the keyspace. The caller holds t.mu.
func (t *Tree) usage(key *coord.Position, h *coord.Head, value int) coord.Usage {
	return expiry.Usage(key.Key, h, value, h.Expires != 0 &&
		(expiry.Position{At: h.Expires, Key: *key}).Compare(t.horizon) < 0)
}

// MoveHorizon sets the point before which values count as expired, and adds the given bytes to the keyspaces' sizes.
func (t *Tree) MoveHorizon(to expiry.Position, by map[string]coord.Usage) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.horizon = to
	for name, bytes := range by {
		t.resize(name, bytes)
	}
}

// Horizon returns the position in the expiry index before which values count as expired.
func (t *Tree) Horizon() expiry.Position {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.horizon
}

// resize adds a change in usage, which may be negative, to the named keyspace's totals. The caller holds t.mu.
func (t *Tree) resize(name string, by coord.Usage) {
	if by == (coord.Usage{}) {
		return
	}
	size := t.sizes[name]
	if size == nil {
		size = new(coord.Usage)
		t.sizes[strings.Clone(name)] = size
	}
	size.Add(by, 1)
	if *size == (coord.Usage{}) {
		delete(t.sizes, name)
	}
}

// add adds keys and a checksum to a keyspace's entry in the leaf of a token. The caller holds t.mu.
func (t *Tree) add(token ring.Token, name string, keys int64, sum uint64) {
	t.addToLeaf(t.leaf(token), name, keys, sum)
	for t.entries > t.maxEntries && t.bits > 0 {
		t.widen()
	}
}

func (t *Tree) addToLeaf(at int, name string, keys int64, sum uint64) {
	leaf := t.leaves[at]
	i, found := find(leaf, name)
	if !found {
		if cap(leaf) == 0 {
			leaf = t.firstEntry()
		}
		leaf = slices.Insert(leaf, i, leafEntry{keyspace: unique.Make(name)})
		t.leaves[at] = leaf
		t.entries++
	}
	e := &leaf[i]
	e.keys += keys
	e.sum ^= sum
	if e.keys == 0 && e.sum == 0 {
		t.entries--
		t.leaves[at] = slices.Delete(leaf, i, i+1)
	}
}

// firstEntry returns room for a leaf's first keyspace. Most leaves never need more, so many share one allocation.
func (t *Tree) firstEntry() []leafEntry {
	if len(t.spare) == 0 {
		t.spare = make([]leafEntry, 256)
	}
	room := t.spare[:0:1]
	t.spare = t.spare[1:]
	return room
}

func (t *Tree) leaf(token ring.Token) int { return int(uint64(token) >> (64 - t.bits)) }

// span returns the tokens of a leaf.
func (t *Tree) span(leaf int) ring.Span {
	shift := 64 - t.bits
	first := uint64(leaf) << shift
	return ring.Span{First: ring.Token(first), Last: ring.Token(first + (1<<shift - 1))}
}

// widen merges the hash tree's leaves in pairs, so that each leaf covers twice as many tokens.
func (t *Tree) widen() {
	narrow := t.leaves
	t.bits--
	t.leaves = make([][]leafEntry, 1<<t.bits)
	for i := range t.leaves {
		t.leaves[i] = narrow[2*i]
		for _, e := range narrow[2*i+1] {
			t.entries--
			t.addToLeaf(i, e.keyspace.Value(), e.keys, e.sum)
		}
	}
}

// Change is what a commit does to one key. A zero coord.Head stands for an absent key. The sizes are lengths of values.
type Change struct {
	Key                   *coord.Position
	Before, After         *coord.Head
	SizeBefore, SizeAfter int
}

// Apply adds the changes of a commit, given with the node's running time at the commit. A commit is ignored if the
// snapshot that the tree is built from contains the commit.
func (t *Tree) Apply(changes []Change, at time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if at <= t.since {
		return
	}
	for i := range changes {
		t.apply(&changes[i])
	}
}

// Count adds a stored key to the temporary tree of a rebuild (see Begin). Count is not safe for concurrent use.
func (t *Tree) Count(key *coord.Position, head *coord.Head, size int) {
	t.apply(&Change{Key: key, Before: &coord.Head{}, After: head, SizeAfter: size})
}

func (t *Tree) apply(c *Change) {
	var keys int64
	var sum uint64
	if c.Before.Exists() {
		keys--
		sum ^= coord.VersionChecksum(c.Key.Key, c.Before)
		t.totals.Bytes -= KeyBytes(c.Key, c.SizeBefore)
	}
	if c.After.Exists() {
		keys++
		sum ^= coord.VersionChecksum(c.Key.Key, c.After)
		t.totals.Bytes += KeyBytes(c.Key, c.SizeAfter)
	}
	t.totals.Keys += keys
	if !coord.IsStampedKey(c.Key.Key) { // Replicas drop stamped keys at different times, and need no repair for that.
		t.add(c.Key.Token, c.Key.Keyspace, keys, sum)
	}
	growth := t.usage(c.Key, c.After, c.SizeAfter)
	growth.Add(t.usage(c.Key, c.Before, c.SizeBefore), -1)
	t.resize(c.Key.Keyspace, growth)
	if coord.IsReceiptKey(c.Key.Key) {
		t.totals.Receipts += keys
	}
	if coord.IsInternalKey(c.Key.Key) {
		t.totals.Internal += keys
	}
}

// Begin starts to rebuild the tree from a database snapshot, given the node's running time at the
// snapshot's last commit.
// The caller adds the snapshot's records to the returned tree with Count, and then passes that tree to Complete.
func (t *Tree) Begin(since time.Duration) *Tree {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.clear()
	t.since = since
	t.snapshot = New(t.bits, t.maxEntries)
	t.snapshot.horizon = t.horizon
	return t.snapshot
}

// Empty resets the tree to an empty database.
func (t *Tree) Empty() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.clear()
	t.snapshot = nil
	t.totals.Counted = true
}

// Complete ends a rebuild by adding the tree that Begin has returned, unless Begin or Empty has been called since.
func (t *Tree) Complete(counted *Tree) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if counted != t.snapshot {
		return
	}
	t.snapshot = nil
	for t.bits > counted.bits {
		t.widen()
	}
	for at, leaf := range counted.leaves {
		first := counted.span(at).First
		for _, e := range leaf {
			t.add(first, e.keyspace.Value(), e.keys, e.sum)
		}
	}
	for name, size := range counted.sizes {
		t.resize(name, *size)
	}
	t.totals.Keys += counted.totals.Keys
	t.totals.Bytes += counted.totals.Bytes
	t.totals.Receipts += counted.totals.Receipts
	t.totals.Internal += counted.totals.Internal
	t.totals.Counted = true
}

// Totals returns the current totals.
func (t *Tree) Totals() Totals {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.totals
}

// LiveKeyspaces returns the keyspaces that have live keys. Keyspaces may be missing while the tree is being built.
func (t *Tree) LiveKeyspaces() (names []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, size := range t.sizes {
		if size.Live != 0 {
			names = append(names, name)
		}
	}
	return names
}

// Sizes returns what each keyspace holds, or false while the tree is being built.
func (t *Tree) Sizes(keyspaces []string) (sizes []coord.Usage, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sizes = make([]coord.Usage, len(keyspaces))
	for i, name := range keyspaces {
		if size := t.sizes[name]; size != nil {
			sizes[i] = *size
		}
	}
	return sizes, t.totals.Counted
}

// Checksums adds the leaves that lie wholly within a token range to a Table, and returns the uncovered ends of the
// range. While the tree is being built, the result is the whole range.
func (t *Tree) Checksums(span ring.Span, into *Table) (rest []ring.Span) {
	for from, more := span.First, true; more; {
		from, rest, more = t.addLeaves(from, span.Last, into, rest)
	}
	return rest
}

// leavesAtOnce is how many leaves Checksums adds up before releasing the lock for waiting commits.
const leavesAtOnce = 1024

// addLeaves adds at most leavesAtOnce leaves to a Table, and returns the token at which to continue, if any.
func (t *Tree) addLeaves(from, last ring.Token, into *Table, rest []ring.Span) (ring.Token, []ring.Span, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.totals.Counted {
		return 0, append(rest, ring.Span{First: from, Last: last}), false
	}
	for range leavesAtOnce {
		at := t.leaf(from)
		leaf := t.span(at)
		if leaf.First < from || leaf.Last > last {
			rest = append(rest, ring.Span{First: from, Last: min(leaf.Last, last)})
		} else {
			for _, e := range t.leaves[at] {
				into.Add(e.keyspace.Value(), e.keys, e.sum)
			}
		}
		if leaf.Last >= last {
			return 0, rest, false
		}
		from = leaf.Last + 1
	}
	return from, rest, true
}

// find returns the index of a keyspace in a leaf, or the index at which to insert the keyspace.
func find(leaf []leafEntry, name string) (int, bool) {
	if len(leaf) == 1 && leaf[0].keyspace.Value() == name {
		return 0, true // Most leaves have a single entry.
	}
	return slices.BinarySearchFunc(leaf, name, func(e leafEntry, name string) int {
		return strings.Compare(e.keyspace.Value(), name)
	})
}

// Table adds up the number of keys and the checksum of a token range, for each keyspace.
type Table struct {
	only      string
	checksums map[string]coord.KeyspaceChecksum
}

// NewTable returns an empty table for the named keyspace, or for all keyspaces if the name is "".
func NewTable(only string) *Table {
	return &Table{only, map[string]coord.KeyspaceChecksum{}}
}

// Add adds a number of keys and the exclusive or of their checksums.
func (t *Table) Add(keyspace string, keys int64, sum uint64) {
	if t.only == "" || keyspace == t.only {
		s := t.checksums[keyspace]
		t.checksums[keyspace] = coord.KeyspaceChecksum{
			Keyspace: keyspace, Keys: s.Keys + keys, Checksum: s.Checksum ^ sum,
		}
	}
}

// Take returns the checksums, sorted, and empties the table.
func (t *Table) Take() coord.SpanChecksums {
	checksums := make(coord.SpanChecksums, 0, len(t.checksums))
	for _, s := range t.checksums {
		if s.Keys != 0 {
			checksums = append(checksums, s)
		}
	}
	clear(t.checksums)
	slices.SortFunc(checksums, func(a, b coord.KeyspaceChecksum) int { return strings.Compare(a.Keyspace, b.Keyspace) })
	return checksums
}

package pebble

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// tree is the node's hash tree, in memory. A leaf covers the tokens that share their first
// bits. It has an entry for each keyspace in it: the number of keys, and the exclusive or of
// their coord.VersionSum. Both can be added up in any order. A commit therefore changes a
// leaf by what it removes and adds, and what was counted from a snapshot can be added to the
// changes since.
//
// Above maxEntries, leaves are merged in pairs. Then more of a narrow span has to be read
// from the database.
type tree struct {
	maxEntries int

	mu        sync.Mutex
	bits      uint8 // that the tokens of a leaf share
	leaves    [][]leafEntry
	spare     []leafEntry // for the first entries of leaves
	entries   int
	keyspaces map[string]*treeKeyspace
	bytes     int64             // of all keys and values
	sizes     map[string]*int64 // of live keys and their values, by keyspace; never 0
	horizon   expiry            // values before it do not count in sizes; only the committer moves it

	// The tree is completed in the background from a snapshot, while commits that the
	// snapshot lacks change it already.
	since    time.Duration // clock of the last commit in the snapshot
	snapshot *tree         // receives the content of the snapshot
	counted  bool          // that was added
}

// treeKeyspace is a keyspace with at least one entry.
type treeKeyspace struct {
	name    string
	entries int
}

type leafEntry struct {
	keyspace *treeKeyspace
	keys     int64
	sum      uint64
}

const leafEntryBytes = 24

func newTree(bits uint8, maxEntries int) *tree {
	t := &tree{maxEntries: maxEntries, bits: bits}
	t.clear()
	return t
}

// clear removes everything. The lock is held.
func (t *tree) clear() {
	t.leaves = make([][]leafEntry, 1<<t.bits)
	t.keyspaces = make(map[string]*treeKeyspace)
	t.sizes = make(map[string]*int64)
	t.spare, t.entries, t.bytes, t.counted = nil, 0, 0, false
}

// keyOverhead is about what a key takes besides its name and value, in bytes.
const keyOverhead = 64

func keyBytes(tenant, key string, value int) int64 {
	return int64(keyOverhead + len(tenant) + len(key) + value)
}

// liveBytes is what a version counts in the size of its keyspace until it expires.
func liveBytes(key string, h *coord.Head, value int) int64 {
	if h.Tombstone || h.Stripped || !h.Exists() || coord.IsInternalKey(key) {
		return 0
	}
	return int64(len(key) + value)
}

// countedBytes is what a version counts in the size of its keyspace. The lock is held.
func (t *tree) countedBytes(key *coord.Position, h *coord.Head, value int) int64 {
	if h.Expires != 0 && (expiry{h.Expires, *key}).compare(t.horizon) < 0 {
		return 0
	}
	return liveBytes(key.Key, h, value)
}

// moveHorizon sets the horizon, and applies what that changes in the sizes of keyspaces.
func (t *tree) moveHorizon(to expiry, by map[string]int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.horizon = to
	for name, bytes := range by {
		t.resize(name, bytes)
	}
}

// currentHorizon returns the horizon.
func (t *tree) currentHorizon() expiry {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.horizon
}

// resize changes the size of a keyspace. The lock is held.
func (t *tree) resize(name string, by int64) {
	if by == 0 {
		return
	}
	size := t.sizes[name]
	if size == nil {
		size = new(int64)
		t.sizes[strings.Clone(name)] = size
	}
	if *size += by; *size == 0 {
		delete(t.sizes, name)
	}
}

// add changes the entry of a keyspace at a token. The lock is held.
func (t *tree) add(token ring.Token, name string, keys int64, sum uint64) {
	at := t.leaf(token)
	leaf := t.leaves[at]
	i, found := find(leaf, name)
	if !found {
		if keys == 0 && sum == 0 {
			return
		}
		k := t.keyspaces[name]
		if k == nil {
			k = &treeKeyspace{name: strings.Clone(name)}
			t.keyspaces[k.name] = k
		}
		k.entries++
		t.entries++
		if cap(leaf) == 0 {
			leaf = t.firstEntry()
		}
		t.leaves[at] = slices.Insert(leaf, i, leafEntry{keyspace: k, keys: keys, sum: sum})
		for t.entries > t.maxEntries && t.bits > 0 {
			t.widen()
		}
		return
	}
	e := &leaf[i]
	e.keys += keys
	e.sum ^= sum
	if e.keys == 0 && e.sum == 0 {
		t.drop(e.keyspace)
		t.leaves[at] = slices.Delete(leaf, i, i+1)
	}
}

// firstEntry returns room for one entry. Most leaves never need more, and one allocation
// serves many of them.
func (t *tree) firstEntry() []leafEntry {
	if len(t.spare) == 0 {
		t.spare = make([]leafEntry, 256)
	}
	room := t.spare[:0:1]
	t.spare = t.spare[1:]
	return room
}

// drop counts an entry of a keyspace that was removed.
func (t *tree) drop(k *treeKeyspace) {
	t.entries--
	if k.entries--; k.entries == 0 {
		delete(t.keyspaces, k.name)
	}
}

func (t *tree) leaf(token ring.Token) int { return int(uint64(token) >> (64 - t.bits)) }

// span returns the tokens of a leaf.
func (t *tree) span(leaf int) ring.Span {
	shift := 64 - t.bits
	first := uint64(leaf) << shift
	return ring.Span{First: ring.Token(first), Last: ring.Token(first + (1<<shift - 1))}
}

// widen merges the leaves in pairs.
func (t *tree) widen() {
	narrow := t.leaves
	t.bits--
	t.leaves = make([][]leafEntry, 1<<t.bits)
	for i := range t.leaves {
		t.leaves[i] = t.merge(narrow[2*i], narrow[2*i+1])
	}
}

// merge adds up the entries of two leaves, which are sorted.
func (t *tree) merge(a, b []leafEntry) []leafEntry {
	if len(a) == 0 {
		return b
	}
	for _, e := range b {
		i, found := find(a, e.keyspace.name)
		if !found {
			a = slices.Insert(a, i, e)
			continue
		}
		a[i].keys += e.keys
		a[i].sum ^= e.sum
		t.drop(e.keyspace)
		if a[i].keys == 0 && a[i].sum == 0 {
			t.drop(a[i].keyspace)
			a = slices.Delete(a, i, i+1)
		}
	}
	return a
}

// committed applies the changes of a commit, unless the snapshot has them.
func (t *tree) committed(changes []change, at time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if at <= t.since {
		return
	}
	for i := range changes {
		before, after := changes[i].before, changes[i].after
		var keys int64
		var sum uint64
		if before.head.Exists() {
			keys--
			sum ^= coord.VersionChecksum(before.key.Key, &before.head)
			t.bytes -= keyBytes(before.key.Keyspace, before.key.Key, before.size)
		}
		if after.head.Exists() {
			keys++
			sum ^= coord.VersionChecksum(after.key.Key, &after.head)
			t.bytes += keyBytes(after.key.Keyspace, after.key.Key, after.size)
		}
		t.add(after.key.Token, after.key.Keyspace, keys, sum)
		t.resize(after.key.Keyspace, t.countedBytes(&after.key, &after.head, after.size)-t.countedBytes(&after.key, &before.head, before.size))
	}
}

// begin starts to collect the commits after a snapshot. The content of the snapshot is to be
// added to the returned tree, which is then passed to complete.
func (t *tree) begin(since time.Duration) *tree {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.clear()
	t.since = since
	t.snapshot = newTree(t.bits, t.maxEntries)
	t.snapshot.horizon = t.horizon
	return t.snapshot
}

// empty resets the tree to an empty database.
func (t *tree) empty() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.clear()
	t.snapshot, t.counted = nil, true
}

// complete adds the content of the snapshot, unless the database was emptied since.
func (t *tree) complete(counted *tree) {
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
			t.add(first, e.keyspace.name, e.keys, e.sum)
		}
	}
	for name, size := range counted.sizes {
		t.resize(name, *size)
	}
	t.bytes += counted.bytes
	t.counted = true
}

// size returns the bytes of all keys and values, if the tree is complete.
func (t *tree) size() (bytes int64, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.bytes, t.counted
}

// liveKeyspaces returns the keyspaces that have live keys, as far as they have been counted.
func (t *tree) liveKeyspaces() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Keys(t.sizes))
}

// sizesOf returns the sizes of keyspaces, if the tree is complete.
func (t *tree) sizesOf(keyspaces []string) (sizes []int64, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sizes = make([]int64, len(keyspaces))
	for i, name := range keyspaces {
		if size := t.sizes[name]; size != nil {
			sizes[i] = *size
		}
	}
	return sizes, t.counted
}

// checksums adds up the leaves that lie within a span, and returns the rest of the span at its
// ends. That is all of it until the tree is complete.
func (t *tree) checksums(span ring.Span, into *checksumTable) (rest []ring.Span) {
	for from, more := span.First, true; more; {
		from, rest, more = t.addLeaves(from, span.Last, into, rest)
	}
	return rest
}

// leavesAtOnce is how many leaves are added up before a commit may change the tree.
const leavesAtOnce = 1024

// addLeaves continues checksums at from, and returns where to continue next.
func (t *tree) addLeaves(from, last ring.Token, into *checksumTable, rest []ring.Span) (ring.Token, []ring.Span, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.counted {
		return 0, append(rest, ring.Span{First: from, Last: last}), false
	}
	for range leavesAtOnce {
		at := t.leaf(from)
		leaf := t.span(at)
		if leaf.First < from || leaf.Last > last {
			rest = append(rest, ring.Span{First: from, Last: min(leaf.Last, last)})
		} else {
			for _, e := range t.leaves[at] {
				into.add(e.keyspace.name, e.keys, e.sum)
			}
		}
		if leaf.Last >= last {
			return 0, rest, false
		}
		from = leaf.Last + 1
	}
	return from, rest, true
}

// find returns the index of a keyspace in a leaf, or where it would be inserted.
func find(leaf []leafEntry, name string) (int, bool) {
	if len(leaf) == 1 && leaf[0].keyspace.name == name {
		return 0, true // most leaves
	}
	return slices.BinarySearchFunc(leaf, name, func(e leafEntry, name string) int { return strings.Compare(e.keyspace.name, name) })
}

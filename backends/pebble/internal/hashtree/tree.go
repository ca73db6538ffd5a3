// Package hashtree keeps the checksums and sizes of a storage node's keys, for anti-entropy, quotas and plans.
//
// Each range of the ring has its own replicas, so the checksums of a leaf that crossed into the next range would never
// match. And a node that counted at each start would read its whole disk after every restart.
//
// A leaf covers a span of tokens. For each keyspace, a leaf stores the number of keys, their size, and the exclusive
// or of their coord.VersionChecksum. All can be added up in any order. So a commit updates a leaf without reading other
// keys, and a Recount can run in the background while commits continue.
//
// A leaf begins at each edge, which is the first token of a range of the ring. The checksums of a range therefore need
// no record. A regular grid divides the leaves further, which helps repair to narrow a difference down.
// A large partition lies within one cell of the grid, so a leaf with too many keys is halved (see crowded.go).
// A tree that outgrows its Limits gives up the grid first, then those halves, and then the edges, one by one.
//
// The tree is in memory, and a log on disk restores it after a restart (see log.go).
//
// The invariant: after every commit, a counted tree and a complete log both equal a recount of the records.
//
// The price is that a node reads the keys of the leaves that a new ring divides, and that the tree of many tenants
// takes memory from the cache. Each commit also writes more, and no restart corrects a wrong count, so a weekly audit
// counts all records.
package hashtree

import (
	"slices"
	"strings"
	"sync"

	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/backends/pebble/internal/jobs"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Tree is the hash tree of one node. Any goroutine may read it. Only the goroutine that commits may change it, or use
// its log. A method that takes a batch has its effect at once, because a node stops if a commit fails.
type Tree struct {
	mu sync.Mutex
	counts
	recounts []*Recount // recounts are in progress, and receive the commits too.
	splits   jobs.Signal

	log log
}

// Limits bound the memory of a tree. An entry is one keyspace in one leaf.
type Limits struct {
	Bits        uint8 // The finest grid has 2^Bits leaves.
	GridEntries int   // With more entries than GridEntries, the grid becomes coarser.
	MaxEntries  int   // With more entries than MaxEntries, the last ranges of the ring share one leaf.
}

// EntryBytes is the memory that one keyspace takes in one leaf.
const EntryBytes = 32

// Totals describes all keys of a node. The numbers are too low, or even negative, until the tree is counted.
type Totals struct {
	Counted  bool // Counted is set once the tree covers all keys of the database.
	Keys     int64
	Bytes    int64 // Bytes estimates the disk space of the keys with their values and metadata (see KeyBytes).
	Receipts int64 // Receipts counts the keys for which coord.IsReceiptKey holds.
	Internal int64 // Internal counts the keys for which coord.IsInternalKey holds.
}

func (t *Totals) add(other Totals) {
	t.Keys += other.Keys
	t.Bytes += other.Bytes
	t.Receipts += other.Receipts
	t.Internal += other.Internal
}

// KeyBytes estimates the disk space of a key with its metadata and a value of the given length.
func KeyBytes(key *coord.Position, value int) int64 {
	return int64(coord.HeadBytes + len(key.Keyspace) + len(key.Key) + value)
}

// Change is what a commit does to one key. A zero coord.Head stands for an absent key. The sizes are lengths of values.
type Change struct {
	Key                   *coord.Position
	Before, After         *coord.Head
	SizeBefore, SizeAfter int
}

// New returns a tree that is not counted yet. It reports no sizes or checksums until Load, Adopt or Empty.
func New(limits Limits) *Tree {
	return &Tree{
		counts: oneLeaf(limits),
		splits: jobs.NewSignal(),
		log:    log{due: jobs.NewSignal(), moved: sizes{}},
	}
}

// Apply adds the changes of a commit that is durable. The commit has included them by Log.
func (t *Tree) Apply(changes []Change) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range changes {
		if crowded := t.apply(&changes[i]); crowded {
			t.SignalSplit()
		}
	}
	for _, r := range t.recounts {
		r.follow(changes)
	}
}

// MoveCutoff sets the point before which values count as expired, and adds the given bytes to the keyspaces' sizes.
func (t *Tree) MoveCutoff(to expiry.Position, by map[string]coord.Usage) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cutoff = to
	t.sizes.addAll(by)
	if t.log.active {
		t.log.moved.addAll(by)
	}
}

// Cutoff returns the position in the expiry index before which values count as expired.
func (t *Tree) Cutoff() expiry.Position {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.cutoff
}

// Invalidate forgets all counts, also on disk, and cancels all recounts. It belongs into every batch that removes
// records without a Change.
func (t *Tree) Invalidate(b *layout.Batch) {
	t.DiscardLog(b)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts = t.blank()
	t.recounts = nil
}

// Empty follows Invalidate if no record is left, and makes the tree counted.
func (t *Tree) Empty() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.totals.Counted = true
	t.log.due.Notify()
}

// SetEdges replaces the edges, which are sorted and distinct. Leaves that need not be apart any more are merged.
// A new edge within an empty leaf takes effect at once, and the others are left to NextSplit.
func (t *Tree) SetEdges(b *layout.Batch, edges []ring.Token) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.edges = edges[:min(len(edges), t.limits.GridEntries)] // Even an empty leaf takes memory.
	t.mergeLeaves()
	cuts := t.cutEmptyLeaves(t.edges)
	if len(cuts) > 0 && t.log.active {
		t.beginRecord().cuts(cuts)
		t.log.put(b)
	}
}

// NextSplit finds the first edge above a token that still lies within a leaf, and for which there is memory.
// It returns the part of that leaf before the edge. The caller recounts that span, and calls Split.
func (t *Tree) NextSplit(above ring.Token) (span ring.Span, found bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.totals.Counted {
		return span, false
	}

	from, _ := slices.BinarySearch(t.edges, above)
	for _, edge := range t.edges[from:] {
		leaf := &t.leaves[t.leafOf(edge)]
		fits := t.entries+len(leaf.entries) <= t.limits.MaxEntries
		if edge > above && leaf.first != edge && fits {
			return ring.Span{First: leaf.first, Last: edge - 1}, true
		}
	}
	return span, false
}

// Totals returns the current totals.
func (t *Tree) Totals() Totals {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.totals
}

// ExcessBytes returns the memory that the tree takes beyond Limits.GridEntries.
func (t *Tree) ExcessBytes() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return int64(max(t.entries-t.limits.GridEntries, 0)) * EntryBytes
}

// LiveKeyspaces returns the keyspaces that have live keys. Keyspaces may be missing until the tree is counted.
func (t *Tree) LiveKeyspaces() []string {
	names, _ := t.keyspaces(func(size *coord.Usage) bool { return size.Live != 0 })
	return names
}

// StampedKeyspaces returns the keyspaces that have stamped keys, or false if the tree is not counted.
func (t *Tree) StampedKeyspaces() (names []string, known bool) {
	return t.keyspaces(func(size *coord.Usage) bool { return size.Stamped != 0 })
}

func (t *Tree) keyspaces(match func(*coord.Usage) bool) (names []string, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, size := range t.sizes {
		if match(size) {
			names = append(names, name)
		}
	}
	return names, t.totals.Counted
}

// Sizes returns what each keyspace holds, or false if the tree is not counted.
func (t *Tree) Sizes(keyspaces []string) (sizes []coord.Usage, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sizes = make([]coord.Usage, len(keyspaces))
	for i, name := range keyspaces {
		sizes[i] = t.sizes.of(name)
	}
	return sizes, t.totals.Counted
}

// Checksums adds the leaves that lie wholly within a token range to a Table, and returns the uncovered ends of the
// range. Until the tree is counted, the result is the whole range.
func (t *Tree) Checksums(span ring.Span, into *Table) (rest []ring.Span) {
	for from, more := span.First, true; more; {
		from, rest, more = t.addLeaves(from, span.Last, into, rest)
	}
	return rest
}

// AddParts adds the checksum of a keyspace in each part of a division to sums. It reports false if the tree is not
// counted, or has some of the keyspace's keys in a leaf with several parts.
func (t *Tree) AddParts(sums []uint64, keyspace string, d *coord.Division) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range t.leaves {
		entries := t.leaves[i].entries
		at, found := slices.BinarySearchFunc(entries, keyspace, func(e entry, keyspace string) int {
			return strings.Compare(e.keyspace.Value(), keyspace)
		})
		if !found {
			continue
		}
		leaf := t.span(i)
		stretch := d.StretchOf(leaf.First)
		if d.StretchOf(leaf.Last) != stretch {
			return false
		}
		sums[d.Parts[stretch]] ^= entries[at].sum
	}
	return t.totals.Counted
}

// workAtOnce is about how many leaves and entries Checksums adds up before releasing the lock for waiting commits.
const workAtOnce = 4096

// addLeaves adds some leaves to a Table, and returns the token at which to continue, if any.
func (t *Tree) addLeaves(from, last ring.Token, into *Table, rest []ring.Span) (ring.Token, []ring.Span, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.totals.Counted {
		return 0, append(rest, ring.Span{First: from, Last: last}), false
	}

	work := 0
	for at := t.leafOf(from); work < workAtOnce; at++ {
		leaf := t.span(at)
		if leaf.First < from || leaf.Last > last {
			rest = append(rest, ring.Span{First: from, Last: min(leaf.Last, last)})
		} else {
			for _, e := range t.leaves[at].entries {
				into.Add(e.keyspace.Value(), e.keys, e.sum)
			}
		}
		if leaf.Last >= last {
			return 0, rest, false
		}
		from = leaf.Last + 1
		work += 1 + len(t.leaves[at].entries)
	}
	return from, rest, true
}

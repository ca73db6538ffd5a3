package journal

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/pairdb/coordinator/ring"
)

// entry is one change of a key.
type entry struct {
	token    ring.Token
	at       time.Duration
	keyspace uint32 // keyspace is a hash of the name.
	checksum uint32 // checksum identifies the version.
}

const (
	entryBytes = 24
	// minPending is how many entries may wait for a merge even in a small table. One commit can add thousands.
	minPending = 8 << 10
	// keyspaceClasses is the number of classes of keyspaces for which evictions are tracked separately.
	keyspaceClasses = 1024
	// evictionSamples is about how many entries are sampled to find the age of the oldest ones.
	evictionSamples = 256
)

func compareKeys(a, b entry) int {
	if a.keyspace != b.keyspace {
		return cmp.Compare(a.keyspace, b.keyspace)
	}
	return cmp.Compare(a.token, b.token)
}

// compareEntries orders entries by key, and puts the newest entry of a key first.
func compareEntries(a, b entry) int {
	if order := compareKeys(a, b); order != 0 {
		return order
	}
	return cmp.Compare(b.at, a.at)
}

// keepNewest removes from sorted entries all but the newest of each key.
func keepNewest(entries []entry) []entry {
	return slices.CompactFunc(entries, func(a, b entry) bool { return compareKeys(a, b) == 0 })
}

// table has the newest entry of each recently changed key, so a key that changes often takes no more room than others.
// New entries are appended to a pending list, which a goroutine merges into a sorted array from time to time.
type table struct {
	capacity int // capacity is the number of entries that stay after a merge.
	mergeAt  int // mergeAt is the length of the pending list at which a merge begins.

	// sortedMu is held during a merge or a search, and is locked before pendingMu.
	sortedMu sync.Mutex
	sorted   []entry
	// evicted has the time of each class's newest evicted entry. So a busy tenant forces no scan of an idle one.
	evicted [keyspaceClasses]time.Duration

	pendingMu sync.Mutex
	pending   []entry
	refused   time.Duration // refused is the time of the newest entry that has found the pending list full.
}

// newTable returns a table that leaves a quarter of its memory for the pending list and for merging.
func newTable(bytes int64) *table {
	entries := int(bytes / entryBytes)
	return &table{capacity: entries / 4 * 3, mergeAt: max(entries/16, 1)}
}

func (t *table) add(e entry) {
	t.pendingMu.Lock()
	defer t.pendingMu.Unlock()
	if len(t.pending) >= max(2*t.mergeAt, minPending) {
		t.refused = max(t.refused, e.at) // Commits must not wait for a merge that has fallen behind.
		return
	}
	t.pending = append(t.pending, e)
	if len(t.pending) == t.mergeAt {
		go t.merge() // A merge uses only the table's memory, so a node that closes need not wait for it.
	}
}

// merge moves the pending list into the sorted array, and evicts what exceeds the capacity.
func (t *table) merge() {
	t.sortedMu.Lock()
	defer t.sortedMu.Unlock()
	empty := make([]entry, 0, t.mergeAt)
	t.pendingMu.Lock()
	added := t.pending
	t.pending = empty
	t.pendingMu.Unlock()
	slices.SortFunc(added, compareEntries)

	old := t.sorted
	total := len(old) + len(added)
	if total > cap(old) {
		room := max(total, min(2*total, t.capacity+2*t.mergeAt))
		old = append(make([]entry, 0, room), old...)
	}

	// Merging from the end needs no second array.
	merged := old[:total]
	for to := total - 1; len(added) > 0; to-- {
		if len(old) > 0 && compareEntries(old[len(old)-1], added[len(added)-1]) > 0 {
			merged[to] = old[len(old)-1]
			old = old[:len(old)-1]
		} else {
			merged[to] = added[len(added)-1]
			added = added[:len(added)-1]
		}
	}

	t.sorted = keepNewest(merged)
	for len(t.sorted) > t.capacity {
		t.evict()
	}
}

// evict removes about the oldest eighth of the sorted entries, and at least one.
func (t *table) evict() {
	var times []time.Duration
	for i := 0; i < len(t.sorted); i += len(t.sorted)/evictionSamples + 1 {
		times = append(times, t.sorted[i].at)
	}
	slices.Sort(times)
	cutoff := times[len(times)/8]

	kept := t.sorted[:0]
	for _, e := range t.sorted {
		if e.at > cutoff {
			kept = append(kept, e)
			continue
		}
		class := e.keyspace % keyspaceClasses
		t.evicted[class] = max(t.evicted[class], e.at)
	}
	t.sorted = kept
}

// find returns the first entries of a keyspace in a span that are newer than since, in the order of tokens.
// Entries up to the time forgotten may be missing.
func (t *table) find(
	keyspace uint32, span ring.Span, since time.Duration, limit int,
) (found []entry, forgotten time.Duration) {
	t.sortedMu.Lock()
	defer t.sortedMu.Unlock()
	t.pendingMu.Lock()
	pending := t.pending // Only a merge changes these entries, so they can be read while others are appended.
	forgotten = max(t.refused, t.evicted[keyspace%keyspaceClasses])
	t.pendingMu.Unlock()

	first, _ := slices.BinarySearchFunc(t.sorted, entry{keyspace: keyspace, token: span.First}, compareKeys)
	for _, e := range t.sorted[first:] {
		if e.keyspace != keyspace || e.token > span.Last {
			break
		}
		if len(found) == limit {
			span.Last = e.token // Later entries of the pending list would be sorted in vain.
			break
		}
		if e.at > since {
			found = append(found, e)
		}
	}
	for _, e := range pending {
		if e.keyspace == keyspace && e.at > since && span.Contains(e.token) {
			found = append(found, e)
		}
	}

	slices.SortFunc(found, compareEntries)
	found = keepNewest(found)
	return found[:min(len(found), limit)], forgotten
}

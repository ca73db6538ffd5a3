// Package recent remembers which rows a storage node has changed in the last seconds. It has the node's rules of
// package moment, which are the first three.
//
// The invariant: a keyspace's log has every change after the commit that it has forgotten last, from before that change
// is visible. The log lives only in memory, so a start counts as a forgotten commit.
//
// The log of the watches cannot serve: it is on disk, exists only for watched tenants, and has no terms.
//
// The command "make test PART=node" tests this package.
package recent

import (
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

const (
	// lifetime is how long a change is remembered, if the memory allows.
	lifetime = 10 * time.Second
	// sweepEvery is how often older changes are removed.
	sweepEvery = time.Second
	// These are the sizes of a Change and of Entries, with the spare room of their slices.
	changeBytes, entriesBytes = 160, 176
	// maxTermBytes limits the terms that are kept of one version. A few long arrays would fill the log.
	maxTermBytes = 2 << 10
)

// Change is what a commit has done to a key.
type Change struct {
	Report   coord.RowReport // Report describes the new version. Its Touched is for the name, and HasRow is not set.
	Unlocked bool            // Unlocked is set if the previous version had a lock.
	Indexes  []Entries       // Indexes has an element for each index that has followed the change.
	commit   *commit
}

// Entries are those of a key in one index, before and after a change.
type Entries struct {
	index         coord.IndexID
	before, after term.Entries
}

// NewEntries returns what the log keeps of a key's entries. Many of them count as crowded: they may lie anywhere.
func NewEntries(index coord.IndexID, before, after term.Entries) Entries {
	short := func(e term.Entries) term.Entries {
		if termBytes(&e) > maxTermBytes {
			return term.Entries{Crowded: true}
		}
		return e
	}
	return Entries{index, short(before), short(after)}
}

func termBytes(e *term.Entries) int {
	const stringBytes = 16
	bytes := len(e.Before) + len(e.After)
	for _, element := range e.Elements {
		bytes += stringBytes + len(element)
	}
	return bytes
}

func (c *Change) bytes() int {
	bytes := changeBytes + len(c.Report.Key)
	for i := range c.Indexes {
		bytes += entriesBytes + termBytes(&c.Indexes[i].before) + termBytes(&c.Indexes[i].after)
	}
	return bytes
}

// commit is shared by the changes of one commit.
type commit struct {
	at      time.Duration // at is the node's running time, which identifies the commit.
	durable atomic.Int64  // durable is the age of the Log when the commit became durable, or notDurable.
}

const notDurable = -1

// history is the log of one keyspace. Readers use a copy of it without a lock, so no element of changes is altered.
type history struct {
	changes   []Change
	bytes     int
	skipped   int // skipped counts the forgotten changes that are still in the array, before changes.
	forgotten *commit
}

// add appends a change. The array doubles when it is full, because append would move a long history far more often.
func (h *history) add(c *Change) {
	if len(h.changes) == cap(h.changes) {
		h.changes = slices.Grow(h.changes, len(h.changes))
		h.skipped = 0
	}
	h.changes = append(h.changes, *c)
}

// forget removes the first n changes.
func (h *history) forget(n int) {
	if n == 0 {
		return
	}
	for i := range n {
		h.bytes -= h.changes[i].bytes()
	}
	h.forgotten = h.changes[n-1].commit
	h.changes = h.changes[n:]

	// A copy at each sweep would move each change twenty times.
	h.skipped += n
	if h.skipped > len(h.changes) {
		h.changes = slices.Clone(h.changes)
		h.skipped = 0
	}
}

// Log has the recent changes of all keyspaces. Any goroutine may call Quiet and Check. The other methods belong to the
// goroutine that commits.
type Log struct {
	started  time.Time
	maxBytes int
	open     *commit // open is the commit that is not durable yet, if it has changes.
	swept    time.Duration

	mu        sync.Mutex
	keyspaces map[string]*history
	bytes     int
	forgotten *commit // forgotten stands for that of each keyspace without a history.
}

// New returns an empty log that takes about so many bytes at most.
func New(maxBytes int) *Log {
	return &Log{started: time.Now(), maxBytes: maxBytes, keyspaces: map[string]*history{}, forgotten: new(commit)}
}

// Add enters the changes of the commit at a running time, before they are visible. Publish must follow.
func (l *Log) Add(at time.Duration, changes []Change) {
	l.begin(at)
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range changes {
		h := l.keyspaces[c.Report.Keyspace]
		if h == nil {
			h = &history{forgotten: l.forgotten}
			l.keyspaces[strings.Clone(c.Report.Keyspace)] = h
		}
		c.commit = l.open
		h.add(&c)
		bytes := c.bytes()
		h.bytes += bytes
		l.bytes += bytes
	}

	if now := time.Since(l.started); now-l.swept >= sweepEvery {
		l.swept = now
		l.sweep(now - lifetime)
	}
	if l.bytes > l.maxBytes {
		l.trim(l.maxBytes / 4 * 3) // The spare room makes trims rare.
	}
}

// Clear forgets everything, because the commit at a running time removes records unread. Publish must follow.
func (l *Log) Clear(at time.Duration) {
	l.begin(at)
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.keyspaces)
	l.bytes = 0
	l.forgotten = l.open
}

func (l *Log) begin(at time.Duration) {
	if l.open == nil {
		l.open = &commit{at: at}
		l.open.durable.Store(notDurable)
	}
}

// Publish notes that the last commit is durable. A listing shows the previous versions until then.
func (l *Log) Publish() {
	if l.open != nil {
		l.open.durable.Store(int64(time.Since(l.started)))
		l.open = nil
	}
}

// sweep forgets the commits that were durable before the log had an age.
func (l *Log) sweep(before time.Duration) {
	isYoung := func(c *commit) bool { return c == l.open || c.durable.Load() >= int64(before) }
	l.bytes = 0
	for keyspace, h := range l.keyspaces {
		h.forget(sort.Search(len(h.changes), func(i int) bool { return isYoung(h.changes[i].commit) }))
		l.bytes += h.bytes
		if len(h.changes) > 0 || isYoung(h.forgotten) {
			continue
		}
		if h.forgotten.at > l.forgotten.at {
			l.forgotten = h.forgotten
		}
		delete(l.keyspaces, keyspace)
	}
}

// trim shortens the largest histories until all fit into some bytes. So each keyspace keeps at least an equal share,
// whatever the others write.
func (l *Log) trim(room int) {
	all := make([]*history, 0, len(l.keyspaces))
	for _, h := range l.keyspaces {
		all = append(all, h)
	}
	slices.SortFunc(all, func(a, b *history) int { return a.bytes - b.bytes })

	l.bytes = 0
	for i, h := range all {
		share := (room - l.bytes) / (len(all) - i)
		n := 0
		for excess := h.bytes - share; excess > 0; n++ {
			excess -= h.changes[n].bytes()
		}
		h.forget(n)
		l.bytes += h.bytes
	}
}

// of returns the present history of a keyspace.
func (l *Log) of(keyspace string) history {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.keyspaces[keyspace]; h != nil {
		return *h
	}
	return history{forgotten: l.forgotten}
}

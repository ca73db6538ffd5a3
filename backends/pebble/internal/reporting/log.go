// Package reporting keeps what a storage node needs for its reports: the changes of the last seconds, digests of all
// versions, and the locks. It has the node's rules of package fringe, which are the first three.
//
// The invariant: the changes, the digests and the locks of a keyspace are of one instant. They include each change from
// before it is visible or acknowledged. All of it lives only in memory, so a start counts as a forgotten commit.
//
// The log of the watches cannot serve: it is on disk, exists only for watched tenants, and has no terms.
//
// The command "make test PART=node" tests this package.
package reporting

import (
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
)

const (
	// lifetime is how long a change is remembered, if the memory allows.
	lifetime = 10 * time.Second
	// sweepEvery is how often older changes are removed.
	sweepEvery = time.Second
)

// commit is shared by the changes of one commit.
type commit struct {
	durable atomic.Int64 // durable is the age of the Log when the commit became durable, or notDurable.
}

const notDurable = -1

// age returns the age of the commit, given that of the Log.
func (c *commit) age(now time.Duration) time.Duration {
	if durable := c.durable.Load(); durable != notDurable {
		return max(now-time.Duration(durable), 0)
	}
	return 0
}

// place identifies a change, by its commit and by its number among all that the Log has had.
type place struct {
	*commit
	number uint64
}

// keyspace is the state of one keyspace.
type keyspace struct {
	changes   []Change // Readers use changes without a lock, so no element is altered.
	bytes     int
	skipped   int // skipped counts the forgotten changes that are still in the array, before changes.
	forgotten place

	digests []*Digest
	locks   map[string]lock
	ended   int64 // ended is coord.Report.Ended.
}

// add appends a change. The array doubles when it is full, because append would move a long log far more often.
func (k *keyspace) add(c *Change) {
	if len(k.changes) == cap(k.changes) {
		k.changes = slices.Grow(k.changes, len(k.changes))
		k.skipped = 0
	}
	k.changes = append(k.changes, *c)
	k.bytes += c.bytes()
	if c.passed {
		return
	}
	for _, d := range k.digests {
		d.follow(c)
	}
	k.noteLock(c.key, c.token, &c.after)
}

// forget removes the first n changes.
func (k *keyspace) forget(n int) {
	if n == 0 {
		return
	}
	for i := range n {
		k.bytes -= k.changes[i].bytes()
	}
	k.forgotten = k.changes[n-1].place
	k.changes = k.changes[n:]

	// A copy at each sweep would move each change twenty times.
	k.skipped += n
	if k.skipped > len(k.changes) {
		k.changes = slices.Clone(k.changes)
		k.skipped = 0
	}
}

// Log has the state of all keyspaces. Any goroutine may call Read, Digest, Complete, Abandon and KnowsLocks. The other
// methods belong to the goroutine that commits.
type Log struct {
	started  time.Time
	maxBytes int
	wall     func() time.Time
	open     *commit // open is the commit that is not durable yet, if it has changes.
	swept    time.Duration

	mu         sync.Mutex
	keyspaces  map[string]*keyspace
	bytes      int
	changes    uint64 // changes counts all changes so far.
	forgotten  place  // forgotten stands for that of each keyspace without a state.
	knowsLocks bool
}

// New returns an empty log whose changes take about so many bytes at most.
func New(maxBytes int, wall func() time.Time) *Log {
	return &Log{
		started: time.Now(), maxBytes: maxBytes, wall: wall,
		keyspaces: map[string]*keyspace{}, forgotten: place{commit: new(commit)},
	}
}

// of returns the state of a keyspace, which may be new. The caller holds mu.
func (l *Log) of(name string) *keyspace {
	k := l.keyspaces[name]
	if k == nil {
		k = &keyspace{forgotten: l.forgotten}
		l.keyspaces[strings.Clone(name)] = k
	}
	return k
}

// Add enters some changes of the current commit. Publish must follow.
func (l *Log) Add(changes ...Change) {
	l.begin()
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range changes {
		c := &changes[i]
		l.changes++
		c.place = place{l.open, l.changes}
		k := l.of(c.keyspace)
		k.add(c)
		l.bytes += c.bytes()
		if c.after.stripped {
			head := coord.Head{Stripped: true, Expires: c.after.expires}
			// An expiry from a broken clock must not hide the later ones of the others.
			if wall := l.wall(); head.Expires < wall.UnixNano() || head.EndedAhead(wall) != 0 {
				k.ended = max(k.ended, head.Expires+1)
			}
		}
	}

	if now := time.Since(l.started); now-l.swept >= sweepEvery {
		l.swept = now
		l.sweep(now)
	}
	if l.bytes > l.maxBytes {
		l.trim(l.maxBytes / 4 * 3) // The spare room makes trims rare.
	}
}

// Clear forgets everything, because the current commit removes records unread. Publish must follow.
func (l *Log) Clear() {
	l.begin()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, k := range l.keyspaces {
		k.dropDigests(func(*Digest) bool { return true })
	}
	clear(l.keyspaces)
	l.bytes = 0
	l.changes++
	l.forgotten = place{l.open, l.changes}
	l.knowsLocks = false
}

func (l *Log) begin() {
	if l.open == nil {
		l.open = new(commit)
		l.open.durable.Store(notDurable)
	}
}

// Publish notes that the current commit is durable.
func (l *Log) Publish() {
	if l.open != nil {
		l.open.durable.Store(int64(time.Since(l.started)))
		l.open = nil
	}
}

// sweep forgets old changes and unused digests, given the age of the log.
func (l *Log) sweep(now time.Duration) {
	l.bytes = 0
	for name, k := range l.keyspaces {
		k.forget(sort.Search(len(k.changes), func(i int) bool { return k.changes[i].age(now) <= lifetime }))
		k.dropDigests(func(d *Digest) bool { return d.isIdle(now) })
		l.bytes += k.bytes
		if len(k.changes)+len(k.digests)+len(k.locks) > 0 || k.forgotten.age(now) <= lifetime {
			continue
		}
		if k.forgotten.number > l.forgotten.number {
			l.forgotten = k.forgotten
		}
		delete(l.keyspaces, name)
	}
}

// trim shortens the longest logs until all fit into some bytes. So each keyspace keeps at least an equal share,
// whatever the others write.
func (l *Log) trim(room int) {
	all := make([]*keyspace, 0, len(l.keyspaces))
	for _, k := range l.keyspaces {
		all = append(all, k)
	}
	slices.SortFunc(all, func(a, b *keyspace) int { return a.bytes - b.bytes })

	l.bytes = 0
	for i, k := range all {
		share := (room - l.bytes) / (len(all) - i)
		n := 0
		for excess := k.bytes - share; excess > 0; n++ {
			excess -= k.changes[n].bytes()
		}
		k.forget(n)
		l.bytes += k.bytes
	}
}

// Package changelog records which keys have changed in the watched keyspaces of a storage node.
//
// A change is written in the same batch as the version that the change reports, and is shown only after the commit.
// Each change has a position, which rises across keyspaces and restarts (see layout.FirstPosition).
// The log forgets changes after coord.ChangeMemory, or earlier if the log exceeds the size limit.
package changelog

import (
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

// Log holds the change logs of one node. Ask, Await and Read may be called from any goroutine.
// Only the node's one writing goroutine may call the other methods.
type Log struct {
	db     *pebble.DB
	opened time.Time
	// limit is the approximate maximum size of all keyspaces' change logs together, in bytes.
	limit int64
	last  uint64             // last is the highest sequence number that a change has been given.
	fresh []*watchedKeyspace // fresh lists the keyspaces whose change logs have entries that are not committed yet.
	// periods divides the logs into time slices, oldest first. The last slice is the current one.
	periods []period
	entry   []byte // entry is the buffer in which Add encodes a change.

	// mu guards what Ask and Await use. The writing goroutine alone changes the map, and reads it without the lock.
	mu        sync.Mutex
	keyspaces map[string]*watchedKeyspace
}

// watchedKeyspace is the change log of one keyspace. The log contains the changes numbered above since.
type watchedKeyspace struct {
	since   uint64
	written uint64    // written is the sequence number of the newest change, committed or not.
	durable uint64    // durable is the sequence number of the newest committed change.
	asked   time.Time // asked is when a watcher last asked for this keyspace's changes.
	waiters []*Waiter
	// unpublished has the keys and positions of the changes after durable.
	unpublished []coord.KeyChange
}

// period is a time slice of the change logs, removed as a whole. last is its final change's sequence number.
type period struct {
	began time.Duration
	last  uint64
	bytes int64
}

const (
	changePeriod = time.Minute
	// changePeriods is the number of time slices into which the change logs' size limit is divided.
	// Trim drops whole slices.
	changePeriods = 16
	// maxVisited limits the changes that one Read visits, however few of them match.
	maxVisited = 2 * coord.MaxScanPage
	// maxKeptRoom is for how many unpublished changes a keyspace keeps room between commits.
	maxKeptRoom = 128
)

func changeKey(keyspace string, at uint64) []byte { return appendChangeKey(nil, keyspace, at) }

func appendChangeKey(dst []byte, keyspace string, at uint64) []byte {
	dst = append(dst, layout.Change)
	dst = append(dst, keyspace...)
	return binary.BigEndian.AppendUint64(append(dst, 0), at)
}

func positionOf(key []byte) uint64 { return binary.BigEndian.Uint64(key[len(key)-8:]) }

func watchKey(keyspace string) string { return string(layout.Watch) + keyspace }

// appendChange appends the stored form of a change:
//
//	timestamp (8 bytes, big-endian) | writer's incarnation (8 bytes, big-endian) | length of writer's ID | ID | key
func appendChange(dst []byte, c *coord.KeyChange) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(c.Version.Timestamp))
	dst = binary.BigEndian.AppendUint64(dst, c.Version.Writer.Incarnation)
	dst = append(dst, byte(len(c.Version.Writer.ID)))
	dst = append(dst, c.Version.Writer.ID...)
	return append(dst, c.Key...)
}

func decodeChange(b []byte) (c coord.KeyChange, err error) {
	if len(b) < 17 || len(b) < 17+int(b[16]) {
		return c, fmt.Errorf("decode change: %w: %d bytes", coord.ErrCorrupt, len(b))
	}
	id := 17 + int(b[16])
	c.Version.Timestamp = int64(binary.BigEndian.Uint64(b))
	c.Version.Writer = coord.Writer{ID: string(b[17:id]), Incarnation: binary.BigEndian.Uint64(b[8:])}
	c.Key = string(b[id:])
	return c, nil
}

// Open loads the watched keyspaces at a start of the node. The logs together stay within about the given byte limit.
func Open(db *pebble.DB, incarnation uint64, limit int64) (*Log, error) {
	l := &Log{
		db: db, opened: time.Now(), limit: limit, keyspaces: map[string]*watchedKeyspace{},
		last: layout.FirstPosition(incarnation),
	}
	bytes, err := db.EstimateDiskUsage([]byte{layout.Change}, []byte{layout.Change + 1})
	if err != nil {
		return nil, fmt.Errorf("read the change log: %w", layout.Explain(err))
	}
	l.periods = []period{{last: l.last, bytes: int64(bytes)}}
	err = layout.Each(db, layout.Watch, func(keyspace, value []byte) error {
		if len(value) != 8 {
			return fmt.Errorf("read the change log of %q: %w", keyspace, coord.ErrCorrupt)
		}
		since := binary.BigEndian.Uint64(value)
		last, err := l.lastChange(string(keyspace), since, l.last)
		l.keyspaces[string(keyspace)] = &watchedKeyspace{since: since, written: last, durable: last, asked: time.Now()}
		return err
	})
	return l, err
}

// lastChange returns the sequence number of a keyspace's newest change in (since, upTo], or since if there is none.
func (l *Log) lastChange(keyspace string, since, upTo uint64) (uint64, error) {
	it, err := layout.NewIter(l.db, changeKey(keyspace, since+1), changeKey(keyspace, max(since, upTo)+1))
	if err != nil {
		return 0, fmt.Errorf("read the change log: %w", err)
	}
	defer it.Close()
	if !it.Last() {
		return since, layout.Explain(it.Error())
	}
	return positionOf(it.Key()), nil
}

// Watching reports whether any keyspace has a log.
func (l *Log) Watching() bool { return len(l.keyspaces) > 0 }

// Watches reports whether a keyspace has a log.
func (l *Log) Watches(keyspace string) bool { return l.keyspaces[keyspace] != nil }

// Add makes a batch append a change to the log of the key's keyspace, if the keyspace is watched.
func (l *Log) Add(b *layout.Batch, key *coord.Position, head *coord.Head) {
	k := l.keyspaces[key.Keyspace]
	if k == nil {
		return
	}
	if k.written == k.durable {
		l.fresh = append(l.fresh, k)
	}
	l.last++
	k.written = l.last
	k.unpublished = append(k.unpublished, coord.KeyChange{Key: key.Key, At: l.last})

	stored := appendChangeKey(l.entry[:0], key.Keyspace, l.last)
	l.entry = appendChange(stored, &coord.KeyChange{Key: key.Key, Version: head.Ballot()})
	b.Put(stored, l.entry[len(stored):])
	current := &l.periods[len(l.periods)-1]
	current.last = l.last
	current.bytes += int64(len(l.entry))
}

// Publish lets watchers read the key changes that Add has logged. The batch with those changes must be durable.
func (l *Log) Publish() {
	if len(l.fresh) == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, k := range l.fresh {
		k.durable = k.written
		k.wakeIf(func(w *Waiter) bool { return w.pass(k.unpublished) })
		clear(k.unpublished)
		k.unpublished = k.unpublished[:0]
		if cap(k.unpublished) > maxKeptRoom {
			k.unpublished = nil
		}
	}
	clear(l.fresh)
	l.fresh = l.fresh[:0]
}

// WakeAll wakes every Waiter.
func (l *Log) WakeAll() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, k := range l.keyspaces {
		k.wakeAll()
	}
}

// Trim makes a batch remove old changes, and the logs that nobody has asked for within coord.ChangeMemory.
func (l *Log) Trim(b *layout.Batch) {
	if !l.Watching() {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	current := &l.periods[len(l.periods)-1]
	now := time.Since(l.opened)
	if now-current.began < changePeriod && current.bytes < l.limit/changePeriods {
		return
	}
	l.periods = append(l.periods, period{began: now, last: l.last})
	size := int64(0)
	for _, p := range l.periods {
		size += p.bytes
	}
	forgotten := uint64(0)
	for len(l.periods) > 2 && (now-l.periods[1].began > coord.ChangeMemory || size > l.limit) {
		forgotten = l.periods[0].last
		size = size - l.periods[0].bytes
		l.periods = l.periods[1:]
	}
	for keyspace, k := range l.keyspaces {
		if time.Since(k.asked) > coord.ChangeMemory {
			b.Remove([]byte(watchKey(keyspace)))
			k.dropUpTo(b, keyspace, k.written)
			delete(l.keyspaces, keyspace)
			k.wakeAll()
			continue
		}
		// Watchers learn their positions in each time slice, so that other keys never push a position out of the log.
		k.wakeIf(func(w *Waiter) bool { return w.passed != w.Began })
		if forgotten > k.since {
			l.forget(b, keyspace, k, forgotten)
		}
	}
}

// forget makes a batch remove a keyspace's changes up to a sequence number. Read can still continue after the last
// removed change, because no later change is missing.
func (l *Log) forget(b *layout.Batch, keyspace string, k *watchedKeyspace, upTo uint64) {
	since, err := l.lastChange(keyspace, k.since, upTo)
	if err != nil || since <= k.since {
		b.Keep(err)
		return
	}
	b.PutNumber(watchKey(keyspace), since)
	k.dropUpTo(b, keyspace, since)
}

// dropUpTo makes a batch delete the changes up to a position. Each range deletion begins where the previous
// deletion ended, because Pebble keeps n nested deletions of a memtable as n*n/2 fragments on the heap.
func (k *watchedKeyspace) dropUpTo(b *layout.Batch, keyspace string, upTo uint64) {
	if upTo > k.since {
		b.Keep(b.DeleteRange(changeKey(keyspace, k.since+1), changeKey(keyspace, upTo+1), nil))
		k.since = upTo
	}
}

// Clear ends all watches in memory. The caller deletes the stored logs.
func (l *Log) Clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, k := range l.keyspaces {
		k.wakeAll()
	}
	clear(l.keyspaces)
}

// Watch makes a batch start the change log of a keyspace that has none. The caller calls begin once that is durable.
func (l *Log) Watch(b *layout.Batch, keyspace string) (begin func()) {
	l.last++
	since := l.last
	b.PutNumber(watchKey(keyspace), since)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.keyspaces[keyspace] = &watchedKeyspace{since: since, written: since, durable: since, asked: time.Now()}
	}
}

// Ask returns where the log of a keyspace begins and ends. Ask reports false if the keyspace is not watched.
func (l *Log) Ask(keyspace string) (since, end uint64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.keyspaces[keyspace]
	if k == nil {
		return 0, 0, false
	}
	k.asked = time.Now()
	return k.since, k.durable, true
}

// Read returns a page of the matching changes up to end. Read fails with coord.ErrChangesForgotten unless
// req.After is the start of the log or the position of a stored change.
func (l *Log) Read(req *coord.ChangesRequest, end, epoch uint64) (page coord.ChangesPage, err error) {
	forgotten := fmt.Errorf("%w: position %d of keyspace %q", coord.ErrChangesForgotten, req.After, req.Keyspace)
	if req.After > end {
		return page, forgotten
	}
	it, err := layout.NewIter(l.db, changeKey(req.Keyspace, req.After), changeKey(req.Keyspace, end+1))
	if err != nil {
		return page, fmt.Errorf("%w: read the change log: %w", coord.ErrReplicaUnavailable, err)
	}
	defer it.Close()
	// The log's start is looked up after the iterator was opened, so the iterator sees every change after that start.
	since, _, ok := l.Ask(req.Keyspace)
	if !ok || req.After < since {
		return page, forgotten
	}
	more := it.First()
	if known := more && positionOf(it.Key()) == req.After; known {
		more = it.Next()
	} else if req.After != since {
		return page, forgotten
	}
	page.Next = end
	page.Epoch = epoch
	previous := req.After
	for visited := 0; more; more = it.Next() {
		if len(page.Changes) == req.Limit || visited == maxVisited {
			page.Next = previous
			page.More = true
			break
		}
		visited++
		change, err := decodeChange(it.Value())
		if err != nil {
			return coord.ChangesPage{}, err
		}
		change.At = positionOf(it.Key())
		previous = change.At
		if req.Filter.Matches(change.Key) {
			page.Changes = append(page.Changes, change)
		}
	}
	if err := it.Error(); err != nil {
		return coord.ChangesPage{}, fmt.Errorf("%w: read the change log: %w",
			coord.ErrReplicaUnavailable, layout.Explain(err))
	}
	return page, nil
}

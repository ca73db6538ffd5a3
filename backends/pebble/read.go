package pebble

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/resident"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// records reads the durable records of a node, from the cache or the database.
type records struct {
	db    *database
	clock *nodeClock
	cache *cache
	ids   *internTable
	count atomic.Int64 // count is the number of keys that the node stores, tombstones included.

	committing sync.RWMutex // committing is locked while a commit is not durable yet.
	committed  atomic.Int64 // committed is the node's running time at the last durable commit.

	unindexed   atomic.Bool // unindexed is set while the keyspace index or the expiry index lacks entries.
	reindexFrom []byte      // reindexFrom is the Pebble key of the record at which the rebuilding of damaged indexes continues.
}

// keyOf returns a copy of the key of a call, which stays valid after the call is finished.
func (s *records) keyOf(call *coord.Call) coord.Position {
	return coord.Position{Token: call.Token, Keyspace: s.ids.string(call.Keyspace), Key: strings.Clone(call.Key)}
}

// load fills in e with the committed version of e.key, from the cache or else the database, and caches the version.
// The value is copied only if it has at most `wanted` bytes.
func (s *records) load(e *entry, buffer *[]byte, wanted int) error {
	stamp, cached := s.cache.get(e, wanted)
	if cached {
		return nil
	}
	*buffer = layout.AppendKey((*buffer)[:0], layout.Record, &e.key)
	var err error
	if e.size <= inlineBytes { // A value that the cache knows to be stored separately makes this read of the record useless.
		err = s.loadRecord(s.db, e, *buffer, wanted, stamp)
	}
	if err == nil && e.size > inlineBytes && e.size <= wanted {
		err = s.loadLong(e, *buffer, stamp)
	}
	if err != nil {
		return readError(e.key.Token, e.key.Keyspace, err)
	}
	return nil
}

// readError identifies a key by its ring token, because a node's errors reach callers who may see no key.
func readError(token ring.Token, keyspace string, err error) error {
	return fmt.Errorf("read the key at token %016x of tenant %q: %w", uint64(token), keyspace, err)
}

// loadRecord is like load, but omits a value that is too long to be stored in the record.
func (s *records) loadRecord(r pebble.Reader, e *entry, key []byte, wanted int, stamp resident.Stamp) error {
	b, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		e.held, e.changed = held{known: true}, 0
		s.cache.fill(e, stamp)
		return nil
	}
	if err != nil {
		return layout.Explain(err)
	}
	defer closer.Close()
	rec, err := decodeRecord(b, s.ids.bytes)
	if err != nil {
		return err
	}
	if err := s.awaitDurable(rec.stored); err != nil {
		return err
	}
	*e = s.entryOf(e.key, &rec)
	if e.size > max(wanted, 0) {
		e.value, e.known = nil, false
	}
	s.cache.fill(e, stamp)
	e.value = bytes.Clone(e.value)
	return nil
}

// entryOf converts a key's decoded database record to the form that the cache takes, without copying the value.
func (s *records) entryOf(key coord.Position, rec *record) entry {
	return entry{key, rec.held, s.clock.heldSince(rec.stored)}
}

// loadLong reads a record and the separately stored value from one snapshot.
func (s *records) loadLong(e *entry, key []byte, stamp resident.Stamp) error {
	snapshot := s.db.NewSnapshot()
	defer snapshot.Close()
	err := s.loadRecord(snapshot, e, key, maxValueBytes, stamp)
	if err != nil || e.known {
		return err
	}
	e.value, err = longValue(snapshot, key, e.size)
	e.known = err == nil
	return err
}

// longValue reads a value that is stored apart from its record. key is the record's Pebble key, and is changed.
func longValue(r pebble.Reader, key []byte, size int) ([]byte, error) {
	key[0] = layout.Value
	value, err := layout.Get(r, key)
	if err == nil && len(value) != size {
		err = fmt.Errorf("%w: the value has %d bytes, its record says %d", coord.ErrCorrupt, len(value), size)
	}
	return value, err
}

// get returns a copy of the record with a Pebble key, or the zero record. get does not use the cache.
func (s *records) get(r pebble.Reader, key []byte) (record, error) {
	b, err := layout.Get(r, key)
	if b == nil {
		return record{}, err
	}
	return decodeRecord(b, s.ids.bytes)
}

// awaitDurable waits until the commit that stored a record is durable, because Pebble shows records earlier.
func (s *records) awaitDurable(stored coord.Moment) error {
	if stored.Incarnation != s.clock.incarnation || int64(stored.Clock) <= s.committed.Load() {
		return nil
	}
	s.committing.RLock()
	defer s.committing.RUnlock()
	if int64(stored.Clock) > s.committed.Load() {
		return errors.New("the commit that wrote it failed")
	}
	return nil
}

// own returns a copy of a write's version that outlives the call. If Call.Owned is set, the call's memory is reused.
func (s *records) own(call *coord.Call) held {
	v := &call.Version
	h := held{head: v.Head, size: len(v.Value), known: len(v.Value) <= inlineBytes}
	if h.known {
		h.value = v.Value
	}
	if !call.Owned {
		h.value = slices.Clone(h.value)
		h.head.Writer.ID = s.ids.string(h.head.Writer.ID)
		h.head.Clock = slices.Clone(h.head.Clock)
		for i := range h.head.Clock {
			h.head.Clock[i].ID = s.ids.string(h.head.Clock[i].ID)
		}
	}
	return h
}

// readBatch is how many queued reads a reader goroutine takes at a time.
const readBatch = 64

// reader serves reads that need the database.
type reader struct {
	node     *Node
	inFlight inFlight
	key      []byte // key is a reusable buffer.
}

// read finishes a read from the cache, or queues the read for the readers.
func (n *Node) read(call *coord.Call) {
	e := entry{key: coord.Position{Token: call.Token, Keyspace: call.Keyspace, Key: call.Key}}
	if layout.CheckKey(call.Keyspace, call.Key) != nil || expired(call, time.Now()) ||
		!n.records.cache.lookUp(&e, wantedBytes(call)) {
		n.calls.reads.submit(call)
		return
	}
	n.finishRead(call, &e, nil)
}

// headOnly is the limit on the value's size for a call that needs only the version's metadata.
const headOnly = -1

// wantedBytes returns the size up to which a call needs the value.
func wantedBytes(call *coord.Call) int {
	switch call.Kind {
	case coord.CallRead:
		return cmp.Or(call.MaxValue, maxValueBytes)
	case coord.CallPrepare:
		return coord.ShortValueBytes
	}
	return headOnly
}

func (r *reader) run() {
	q := r.node.calls.reads
	var calls []*coord.Call
	for {
		calls = q.take(calls[:0], readBatch, q.maxBytes)
		if len(calls) == 0 {
			return
		}
		r.inFlight.set(calls)
		now := time.Now()
		r.node.content.RLock()
		for i := range calls {
			r.read(i, now)
		}
		r.node.content.RUnlock()
		r.inFlight.set(nil)
	}
}

func (r *reader) read(i int, now time.Time) {
	r.inFlight.mu.Lock()
	call := r.inFlight.calls[i]
	if call == nil {
		r.inFlight.mu.Unlock()
		return
	}
	// Once inFlight.mu is unlocked, another goroutine may finish the call, so the call's fields are copied first.
	key, wanted, late, snapshot := r.node.records.keyOf(call), wantedBytes(call), expired(call, now), call.Snapshot
	r.inFlight.mu.Unlock()
	e := entry{key: key}
	err := layout.CheckKey(key.Keyspace, key.Key)
	switch {
	case late:
		err = errLate
	case err != nil:
		err = fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
	default:
		if snapshot != 0 {
			err = r.node.records.loadHeld(&r.node.snapshots, snapshot, &e, wanted)
		} else {
			err = r.node.records.load(&e, &r.key, wanted)
		}
		if err != nil {
			err = fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, err)
		}
	}
	if call := r.inFlight.take(i); call != nil {
		r.node.finishRead(call, &e, err)
	}
}

// finishRead completes a read, or fails the read if the node's epoch has risen above the call's epoch meanwhile.
func (n *Node) finishRead(call *coord.Call, e *entry, err error) {
	live := call.Snapshot == 0
	if err == nil && live {
		err = n.epoch.check(call.Epoch)
	}
	if err == nil {
		call.Held, call.Omitted = coord.Version{Head: e.head, Value: e.value}, call.Kind == coord.CallRead && !e.known
	}
	if err == nil && live {
		call.LowWaterMark, call.Undecided = n.promises.Report(&e.key, &call.Held.Head, n.lowWaterMarks.of(call.Token))
		call.OldestPriority = n.claims.Meet(&e.key, call.Priority, call.Hold)
	}
	call.Finish(err)
}

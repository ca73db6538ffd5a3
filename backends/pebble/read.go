package pebble

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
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

	committing diskLock     // committing is locked while a commit is not durable yet.
	committed  atomic.Int64 // committed is the node's running time at the last durable commit.

	longReads chan struct{} // longReads has an element for each running call of longValue.

	unindexed atomic.Bool // unindexed is set while the keyspace index or the expiry index lacks entries.
}

// keyOf returns a copy of the key of a call, which stays valid after the call is finished.
func (s *records) keyOf(call *coord.Call) coord.Position {
	return coord.Position{Token: call.Token, Keyspace: s.ids.string(call.Keyspace), Key: strings.Clone(call.Key)}
}

// load fills in e with the committed version of e.key, from the cache or else the database, and caches the version.
// The value is copied only if it has at most valueLimit bytes.
func (s *records) load(e *entry, buffer *[]byte, valueLimit int) error {
	stamp, cached := s.cache.get(e, valueLimit)
	if cached {
		return nil
	}

	// Even after a miss, the cache may have supplied the size. If the value is stored apart, loadLong reads the record.
	*buffer = layout.AppendKey((*buffer)[:0], layout.Record, &e.key)
	var err error
	if e.size <= inlineBytes {
		err = s.loadRecord(s.db, e, *buffer, valueLimit, stamp)
	}
	if err == nil && e.size > inlineBytes && e.size <= valueLimit {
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

// loadRecord fills in e from the record with a Pebble key, and caches the result unless a commit has overtaken stamp.
// It omits a value that is above valueLimit, or is stored apart from the record.
func (s *records) loadRecord(r pebble.Reader, e *entry, key []byte, valueLimit int, stamp resident.Stamp) error {
	b, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		// The absence is cached too, which spares a write that follows another lookup.
		*e = entry{key: e.key, storedVersion: storedVersion{loaded: true}}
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
	// Pebble shows a record before it is synced. A read must not return what a crash could take back.
	if err := s.awaitDurable(rec.stored); err != nil {
		return err
	}

	*e = s.entryOf(e.key, &rec)
	if e.size > max(valueLimit, 0) { // A value that nobody has asked for is neither copied nor cached.
		e.value = nil
		e.loaded = false
	}
	s.cache.fill(e, stamp)
	e.value = bytes.Clone(e.value) // Pebble's buffer is valid only until closer is closed.
	return nil
}

// entryOf converts a key's decoded database record to the form that the cache takes, without copying the value.
func (s *records) entryOf(key coord.Position, rec *record) entry {
	return entry{key, rec.storedVersion, s.clock.heldSince(rec.stored)}
}

// loadLong reads a record and the separately stored value from one snapshot.
func (s *records) loadLong(e *entry, key []byte, stamp resident.Stamp) error {
	snapshot := s.db.NewSnapshot()
	defer snapshot.Close()
	err := s.loadRecord(snapshot, e, key, maxValueBytes, stamp)
	if err != nil || e.loaded {
		return err
	}
	e.value, err = s.longValue(snapshot, key, e.size)
	e.loaded = err == nil
	return err
}

// longValue reads a value that is stored apart from its record. key is the record's Pebble key, and is changed.
func (s *records) longValue(r pebble.Reader, key []byte, size int) ([]byte, error) {
	s.longReads <- struct{}{}
	defer func() { <-s.longReads }()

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

// isDurable reports whether the commit that stored a record is durable.
func (s *records) isDurable(stored coord.Moment) bool {
	return stored.Incarnation != s.clock.incarnation || int64(stored.Clock) <= s.committed.Load()
}

// awaitDurable waits until the commit that stored a record is durable, because Pebble shows records earlier.
func (s *records) awaitDurable(stored coord.Moment) error {
	if s.isDurable(stored) {
		return nil
	}
	s.committing.RLock()
	defer s.committing.RUnlock()
	if int64(stored.Clock) > s.committed.Load() {
		return errors.New("the commit that wrote it failed")
	}
	return nil
}

// retain returns a copy of a write's version that outlives the call. If Call.Owned is set, the call's memory is reused.
func (s *records) retain(call *coord.Call) storedVersion {
	value := call.Version.Value
	v := storedVersion{head: call.Version.Head, size: len(value), loaded: len(value) <= inlineBytes}
	if v.loaded {
		v.value = value
	}
	if call.Owned {
		return v
	}

	v.value = slices.Clone(v.value)
	v.head.Writer.ID = s.ids.string(v.head.Writer.ID)
	v.head.Clock = slices.Clone(v.head.Clock)
	for i := range v.head.Clock {
		v.head.Clock[i].ID = s.ids.string(v.head.Clock[i].ID)
	}
	return v
}

const (
	// maxReaders is how many queued reads may use the database at once.
	maxReaders = 32
	// maxLongReads is how many values above inlineBytes are read at once. It limits the memory for their blocks.
	maxLongReads = 8
)

// readerPool serves the reads that need the database. Each reader takes one call at a time, so no call waits behind a
// slow read while another reader is free. The pool begins with one reader, and grows when all are busy.
type readerPool struct {
	node     *Node
	inFlight inFlight // inFlight has one slot for each reader.
	started  atomic.Int64
	idle     atomic.Int64
}

func startReaders(n *Node) *readerPool {
	p := &readerPool{node: n}
	p.inFlight.set(make([]*coord.Call, maxReaders))
	p.grow()
	return p
}

// grow starts a reader, unless the pool is at its limit.
func (p *readerPool) grow() {
	slot := p.started.Add(1) - 1
	if slot < maxReaders {
		p.idle.Add(1)
		r := &reader{readerPool: p, slot: int(slot)}
		p.node.running.Go(r.run)
	}
}

// reader is one goroutine of a readerPool.
type reader struct {
	*readerPool
	slot int
	key  []byte // key is a reusable buffer.
}

// read finishes a read from the cache, or queues the read for the readers.
func (n *Node) read(call *coord.Call) {
	if layout.CheckKey(call.Keyspace, call.Key) != nil || expired(call, time.Now()) {
		n.calls.reads.submit(call) // A reader rejects the call.
		return
	}

	e := entry{key: coord.Position{Token: call.Token, Keyspace: call.Keyspace, Key: call.Key}}
	cached := n.records.cache.lookUp(&e, valueLimitOf(call))
	if !cached {
		n.calls.reads.submit(call) // The caller's goroutine must not wait for the disk.
		return
	}
	n.finishRead(call, &e, nil)
}

// headOnly is the limit on the value's size for a call that needs only the version's metadata.
const headOnly = -1

// valueLimitOf returns the size up to which a call needs the value.
func valueLimitOf(call *coord.Call) int {
	switch call.Kind {
	case coord.CallRead:
		return cmp.Or(call.MaxValue, maxValueBytes)
	case coord.CallPrepare:
		return coord.ShortValueBytes
	}
	return headOnly
}

// run serves queued reads until the queue is closed.
func (r *reader) run() {
	q := r.node.calls.reads
	var calls []*coord.Call
	for {
		calls = q.take(emptied(calls), 1, q.maxBytes)
		if len(calls) == 0 {
			return
		}

		idle := r.idle.Add(-1)
		if idle == 0 {
			r.grow()
		}
		r.read(calls[0])
		r.idle.Add(1)
	}
}

// read serves one call.
func (r *reader) read(call *coord.Call) {
	if expired(call, time.Now()) {
		call.Finish(errLate)
		return
	}

	// Once the call is in flight, its deadline or the node's failure may finish it, so its fields are copied first.
	e := entry{key: r.node.records.keyOf(call)}
	valueLimit := valueLimitOf(call)
	snapshot := call.Snapshot
	r.inFlight.put(r.slot, call)

	r.node.content.RLock()
	defer r.node.content.RUnlock()
	err := r.load(&e, snapshot, valueLimit)
	call = r.inFlight.take(r.slot)
	if call != nil {
		r.node.finishRead(call, &e, err)
	}
}

// load fills in e from a snapshot, or with the current version if snapshot is 0. The error is fit for coord.Call.Err.
func (r *reader) load(e *entry, snapshot coord.SnapshotID, valueLimit int) error {
	err := layout.CheckKey(e.key.Keyspace, e.key.Key)
	if err != nil {
		return fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
	}

	if snapshot != 0 {
		err = r.node.records.loadFromSnapshot(&r.node.snapshots, snapshot, e, valueLimit)
	} else {
		err = r.node.records.load(e, &r.key, valueLimit)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, err)
	}
	return nil
}

// finishRead completes a read, or fails the read if the node's epoch has risen above the call's epoch meanwhile.
func (n *Node) finishRead(call *coord.Call, e *entry, err error) {
	// Epochs, promises and claims are about the present, and do not apply to a snapshot.
	current := call.Snapshot == 0
	if err == nil && current {
		err = n.epoch.check(call.Epoch)
	}
	if err != nil {
		call.Finish(err)
		return
	}

	call.Held = coord.Version{Head: e.head, Value: e.value}
	call.Omitted = call.Kind == coord.CallRead && !e.loaded
	if current {
		call.LowWaterMark, call.Undecided = n.promises.Report(&e.key, &call.Held.Head, n.lowWaterMarks.of(call.Token))
		call.OldestPriority = n.claims.Meet(&e.key, call.Priority, call.Hold)
	}
	call.Finish(nil)
}

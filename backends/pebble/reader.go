package pebble

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/resident"
	"github.com/pairdb/coordinator/coord"
)

// readBatch is how many reads a reader takes at a time.
const readBatch = 64

// reader serves reads that need the database.
type reader struct {
	node     *Node
	inFlight inFlight
	calls    []*coord.Call
	key      []byte // buffer
}

// read finishes a read from the cache, or leaves it to the readers.
func (n *Node) read(call *coord.Call) {
	e := entry{key: coord.Position{Token: call.Token, Keyspace: call.Keyspace, Key: call.Key}}
	if checkKey(call.Keyspace, call.Key) != nil || expired(call, time.Now()) || !n.cache.lookUp(&e, wantedBytes(call)) {
		n.enqueue(n.reads, call)
		return
	}
	n.finishRead(call, &e, nil)
}

// headOnly is the wanted size of a call that needs no value.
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
	q := r.node.reads
	for {
		r.calls = q.take(r.calls[:0], readBatch, q.maxBytes)
		if len(r.calls) == 0 {
			return
		}
		r.inFlight.set(r.calls)
		now := time.Now()
		r.node.content.RLock()
		for i := range r.calls {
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
	// Others may finish the call from here on.
	key, wanted, late := r.node.keyOf(call), wantedBytes(call), expired(call, now)
	r.inFlight.mu.Unlock()
	e := entry{key: key}
	err := checkKey(key.Keyspace, key.Key)
	switch {
	case late:
		err = errLate
	case err != nil:
		err = fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
	default:
		if err = r.node.load(&e, &r.key, wanted); err != nil {
			err = fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, err)
		}
	}
	if call := r.inFlight.take(i); call != nil {
		r.node.finishRead(call, &e, err)
	}
}

// finishRead completes a read, unless the node has reached a higher epoch meanwhile.
func (n *Node) finishRead(call *coord.Call, e *entry, err error) {
	if err == nil {
		err = n.epoch.check(call.Epoch)
	}
	if err == nil {
		call.Held, call.Omitted = coord.Version{Head: e.head, Value: e.value}, call.Kind == coord.CallRead && !e.known
		call.LowWaterMark, call.Undecided = n.promises.Report(&e.key, &call.Held.Head, n.lowWaterMarks.of(call.Token))
		call.OldestPriority = n.claims.Meet(&e.key, call.Priority, call.Hold)
	}
	call.Finish(err)
}

// keyOf returns the key of a call. It stays valid when the call is finished.
func (n *Node) keyOf(call *coord.Call) coord.Position {
	return coord.Position{Token: call.Token, Keyspace: n.ids.string(call.Keyspace), Key: strings.Clone(call.Key)}
}

// load fills in what is durable for e.key, and caches it. The value is included if it has at
// most the wanted size. The caller owns it.
func (n *Node) load(e *entry, buffer *[]byte, wanted int) error {
	stamp, cached := n.cache.get(e, wanted)
	if cached {
		return nil
	}
	*buffer = appendKey((*buffer)[:0], nsRecord, e.key.Token, e.key.Keyspace, e.key.Key)
	var err error
	if e.size <= inlineBytes { // as far as the cache knows
		err = n.loadRecord(n.db, e, *buffer, wanted, stamp)
	}
	if err == nil && e.size > inlineBytes && e.size <= wanted {
		err = n.loadLong(e, *buffer, stamp)
	}
	if err != nil {
		return fmt.Errorf("read key %q of tenant %q: %w", e.key.Key, e.key.Keyspace, err)
	}
	return nil
}

// loadRecord is load without long values.
func (n *Node) loadRecord(r pebble.Reader, e *entry, key []byte, wanted int, stamp resident.Stamp) error {
	b, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		e.held, e.changed = held{known: true}, 0
		n.cache.fill(e, stamp)
		return nil
	}
	if err != nil {
		return explain(err)
	}
	defer closer.Close()
	rec, err := decodeRecord(b, n.ids.bytes)
	if err != nil {
		return err
	}
	if err := n.awaitDurable(rec.stored); err != nil {
		return err
	}
	*e = n.entryOf(e.key, &rec)
	if e.size > max(wanted, 0) {
		e.value, e.known = nil, false
	}
	n.cache.fill(e, stamp)
	e.value = bytes.Clone(e.value)
	return nil
}

// entryOf returns an entry that refers to the value of a record.
func (n *Node) entryOf(key coord.Position, rec *record) entry {
	e := entry{key, held{head: rec.head, size: rec.size, known: rec.size <= inlineBytes}, n.heldSince(rec.stored)}
	if len(rec.inline) > 0 {
		e.value = rec.inline
	}
	return e
}

// loadLong reads a record together with its longer value.
func (n *Node) loadLong(e *entry, key []byte, stamp resident.Stamp) error {
	snapshot := n.db.NewSnapshot()
	defer snapshot.Close()
	err := n.loadRecord(snapshot, e, key, maxValueBytes, stamp)
	if err != nil || e.known {
		return err
	}
	key[0] = nsValue
	if e.value, err = getFrom(snapshot, key); err == nil && len(e.value) != e.size {
		err = fmt.Errorf("%w: the value has %d bytes, its record says %d", coord.ErrCorrupt, len(e.value), e.size)
	}
	e.known = err == nil
	return err
}

// awaitDurable waits until a record that was read is durable. Pebble shows records
// before that.
func (n *Node) awaitDurable(stored moment) error {
	if stored.incarnation != n.incarnation || int64(stored.clock) <= n.committed.Load() {
		return nil
	}
	n.committing.RLock()
	defer n.committing.RUnlock()
	if int64(stored.clock) > n.committed.Load() {
		return errors.New("the commit that wrote it failed")
	}
	return nil
}

package pebble

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"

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
	e := n.cache.get(&coord.Position{Token: call.Token, Keyspace: call.Keyspace, Key: call.Key})
	if e == nil || e.size <= wantedBytes(call) && !e.known {
		n.enqueue(n.reads, call)
		return
	}
	var value []byte
	if e.size <= wantedBytes(call) {
		value = bytes.Clone(e.value)
	}
	n.finishRead(call, e, value, nil)
}

// headOnly is the wanted size of a read that needs no value.
const headOnly = -1

// wantedBytes returns the size up to which a read needs the value.
func wantedBytes(call *coord.Call) int {
	if call.Kind != coord.CallRead {
		return headOnly
	}
	return cmp.Or(call.MaxValue, maxValueBytes)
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
	key, wanted, late := coord.Position{Token: call.Token, Keyspace: call.Keyspace, Key: call.Key}, wantedBytes(call), expired(call, now)
	r.inFlight.mu.Unlock()
	var e *entry
	var value []byte
	err := checkKey(key.Keyspace, key.Key)
	switch {
	case late:
		err = errLate
	case err != nil:
		err = fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
	default:
		if e, value, err = r.node.load(&key, &r.key, wanted); err != nil {
			err = fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, err)
		}
	}
	if call := r.inFlight.take(i); call != nil {
		r.node.finishRead(call, e, value, err)
	}
}

// finishRead completes a read, unless the node has reached a higher epoch meanwhile.
func (n *Node) finishRead(call *coord.Call, e *entry, value []byte, err error) {
	if err == nil {
		err = n.epoch.check(call.Epoch)
	}
	if err == nil {
		key := coord.Position{Token: call.Token, Keyspace: call.Keyspace, Key: call.Key}
		call.Held, call.Omitted = coord.Version{Head: e.head, Value: value}, call.Kind == coord.CallRead && len(value) < e.size
		call.LowWaterMark, call.Undecided = n.promises.Report(&key, &call.Held.Head, n.lowWaterMarks.of(key.Token))
	}
	call.Finish(err)
}

// load reads what is durable for a key from the database, and caches it. The caller owns
// the value, which is returned only if it has at most the wanted size.
func (n *Node) load(key *coord.Position, buffer *[]byte, wanted int) (*entry, []byte, error) {
	seen, fill := n.cache.observe(key)
	*buffer = appendKey((*buffer)[:0], nsRecord, key.Token, key.Keyspace, key.Key)
	e := &entry{key: coord.Position{Token: key.Token, Keyspace: n.ids.string(key.Keyspace), Key: strings.Clone(key.Key)}}
	value, err := n.loadRecord(n.db, e, *buffer, wanted != headOnly)
	if err == nil && e.size > inlineBytes && e.size <= wanted {
		value, err = n.loadLong(e, *buffer)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read key %q of tenant %q: %w", key.Key, key.Keyspace, err)
	}
	if fill {
		n.cache.fill(seen, e)
	}
	return e, value, nil
}

// loadRecord reads a record into e. If the value was asked for and is short, it returns a copy.
func (n *Node) loadRecord(r pebble.Reader, e *entry, key []byte, withValue bool) ([]byte, error) {
	b, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		e.held = held{known: true}
		return nil, nil
	}
	if err != nil {
		return nil, explain(err)
	}
	defer closer.Close()
	rec, err := decodeRecord(b, n.ids.bytes)
	if err != nil {
		return nil, err
	}
	if err := n.awaitDurable(rec.stored); err != nil {
		return nil, err
	}
	e.held = held{head: rec.head, size: rec.size, known: n.cache.keeps(rec.size)}
	e.changed = n.heldSince(rec.stored)
	if e.known {
		e.value = slices.Clone(rec.inline)
	}
	if !withValue {
		return nil, nil
	}
	return slices.Clone(rec.inline), nil
}

// loadLong reads a record again, together with its longer value.
func (n *Node) loadLong(e *entry, key []byte) ([]byte, error) {
	snapshot := n.db.NewSnapshot()
	defer snapshot.Close()
	value, err := n.loadRecord(snapshot, e, key, true)
	if err != nil || e.size <= inlineBytes {
		return value, err
	}
	key[0] = nsValue
	if value, err = getFrom(snapshot, key); err == nil && len(value) != e.size {
		err = fmt.Errorf("%w: the value has %d bytes, its record says %d", coord.ErrCorrupt, len(value), e.size)
	}
	return value, err
}

// awaitDurable waits until a record that was read is durable. Pebble shows records
// before that.
func (n *Node) awaitDurable(stored moment) error {
	if stored.incarnation != n.incarnation || int64(stored.clock) <= n.cache.committed.Load() {
		return nil
	}
	n.committing.RLock()
	defer n.committing.RUnlock()
	if int64(stored.clock) > n.cache.committed.Load() {
		return errors.New("the commit that wrote it failed")
	}
	return nil
}

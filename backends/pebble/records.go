package pebble

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/resident"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// records are the newest versions of all keys. They are read from the cache or the database, once they are durable.
type records struct {
	db    *database
	clock *nodeClock
	cache *cache
	ids   *internTable
	// intern is ids.bytes. Taking that method value for each record would allocate.
	intern func([]byte) string
	count  keyCount

	committing diskLock     // committing is locked while a commit is not durable yet.
	committed  atomic.Int64 // committed is the node's running time at the last durable commit.

	longReads chan struct{} // longReads has an element for each running call of longValue.

	unindexed atomic.Bool // unindexed is set while the keyspace index or the expiry index lacks entries.

	key, encoded []byte // These are reusable buffers of write.
}

// write adds the records of some changes to a commit, and the values that are stored apart from them.
func (s *records) write(w *writer, changes []change) {
	for i := range changes {
		ch := &changes[i]
		s.key = layout.AppendKey(s.key[:0], layout.Record, &ch.after.key)
		if ch.exists() {
			s.encoded = appendRecord(s.encoded[:0], &ch.after.storedVersion, ch.value, ch.storedAt(w))
			w.Put(s.key, s.encoded)
		} else if ch.existed() {
			w.Remove(s.key)
		}

		s.key[0] = layout.Value // The two Pebble keys differ only in their namespace.
		if ch.after.size > inlineBytes {
			w.Put(s.key, ch.value)
		} else if ch.before.size > inlineBytes {
			w.Remove(s.key)
		}
	}
}

// remove removes the records of some spans unread. A record and its value go together, whichever of them is damaged.
func (s *records) remove(w *writer, spans []ring.Span) {
	for _, span := range spans {
		first, end := recordsOf(span, nil)
		w.Keep(w.DeleteRange(first, end, nil))
		first[0] = layout.Value
		end[0] += layout.Value - layout.Record // After the last token, end is the start of the next namespace.
		w.Keep(w.DeleteRange(first, end, nil))
	}
}

// keyOf returns a copy of a call's key number i, which stays valid after the call is finished.
func (s *records) keyOf(call *coord.Call, i int) coord.Position {
	key := positionOf(call, i)
	return coord.Position{Token: key.Token, Keyspace: s.ids.string(key.Keyspace), Key: strings.Clone(key.Key)}
}

// load fills in e with the committed version of e.key, from the cache or else the database, and caches the version.
// The value is copied only if it has at most valueLimit bytes.
func (s *records) load(e *entry, buffer *[]byte, valueLimit int) error {
	count, cached := s.cache.get(e, valueLimit)
	if cached {
		return nil
	}

	// Even after a miss, the cache may have supplied the size. If the value is stored apart, loadLong reads the record.
	*buffer = layout.AppendKey((*buffer)[:0], layout.Record, &e.key)
	var err error
	if e.size <= inlineBytes {
		err = s.loadRecord(s.db, e, *buffer, valueLimit, count)
	}
	if err == nil && e.size > inlineBytes && e.size <= valueLimit {
		err = s.loadLong(e, *buffer, count)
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

// loadRecord fills in e from the record with a Pebble key, and caches the result unless a commit has come since the
// cache returned count.
// It omits a value that is above valueLimit, or is stored apart from the record.
func (s *records) loadRecord(r pebble.Reader, e *entry, key []byte, valueLimit int, count resident.WriteCount) error {
	b, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		// The absence is cached too, which spares a write that follows another lookup.
		*e = entry{key: e.key, storedVersion: storedVersion{loaded: true}}
		s.cache.fill(e, count)
		return nil
	}
	if err != nil {
		return layout.Explain(err)
	}
	defer closer.Close()

	rec, err := decodeRecord(b, s.intern)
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
	s.cache.fill(e, count)
	e.value = bytes.Clone(e.value) // Pebble's buffer is valid only until closer is closed.
	return nil
}

// entryOf converts a key's decoded database record to the form that the cache takes, without copying the value.
func (s *records) entryOf(key coord.Position, rec *record) entry {
	return entry{key, rec.storedVersion, s.clock.heldSince(rec.stored)}
}

// loadLong reads a record and the separately stored value from one snapshot.
func (s *records) loadLong(e *entry, key []byte, count resident.WriteCount) error {
	snapshot := s.db.NewSnapshot()
	defer snapshot.Close()
	err := s.loadRecord(snapshot, e, key, maxValueBytes, count)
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
	return readLongValue(r, key, size)
}

// readLongValue is longValue for a caller that limits its concurrent reads itself.
func readLongValue(r pebble.Reader, key []byte, size int) ([]byte, error) {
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
	return decodeRecord(b, s.intern)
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

// maxLongReads is how many values above inlineBytes are read at once. It limits the memory for their blocks.
// The committer may read as many again, for multi-key rounds.
const maxLongReads = 8

package pebble

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/resident"
	"github.com/pairdb/coordinator/coord"
)

// records reads the durable records of a node, from the cache or the database.
type records struct {
	db    *pebble.DB
	clock *nodeClock
	cache *cache
	ids   *internTable
	count atomic.Int64 // count is the number of records, tombstones included.

	committing sync.RWMutex // committing is locked while a commit is not durable yet.
	committed  atomic.Int64 // committed is the node's clock at the last durable commit.

	unindexed   atomic.Bool // unindexed is set while the keyspace index or the expiry index lacks entries.
	reindexFrom []byte      // reindexFrom is the stored key of the record at which Node.reindex continues.
}

// keyOf returns the key of a call. It stays valid when the call is finished.
func (s *records) keyOf(call *coord.Call) coord.Position {
	return coord.Position{Token: call.Token, Keyspace: s.ids.string(call.Keyspace), Key: strings.Clone(call.Key)}
}

// load fills in what is durable for e.key, and caches it. The value is included if it has at
// most the wanted size. The caller owns it.
func (s *records) load(e *entry, buffer *[]byte, wanted int) error {
	stamp, cached := s.cache.get(e, wanted)
	if cached {
		return nil
	}
	*buffer = layout.AppendKey((*buffer)[:0], layout.Record, e.key.Token, e.key.Keyspace, e.key.Key)
	var err error
	if e.size <= inlineBytes { // as far as the cache knows
		err = s.loadRecord(s.db, e, *buffer, wanted, stamp)
	}
	if err == nil && e.size > inlineBytes && e.size <= wanted {
		err = s.loadLong(e, *buffer, stamp)
	}
	if err != nil {
		return fmt.Errorf("read key %q of tenant %q: %w", e.key.Key, e.key.Keyspace, err)
	}
	return nil
}

// loadRecord is load without long values.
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

// entryOf returns an entry that refers to the value of a record.
func (s *records) entryOf(key coord.Position, rec *record) entry {
	e := entry{key, held{head: rec.head, size: rec.size, known: rec.size <= inlineBytes}, s.clock.heldSince(rec.stored)}
	if len(rec.inline) > 0 {
		e.value = rec.inline
	}
	return e
}

// loadLong reads a record together with its longer value.
func (s *records) loadLong(e *entry, key []byte, stamp resident.Stamp) error {
	snapshot := s.db.NewSnapshot()
	defer snapshot.Close()
	err := s.loadRecord(snapshot, e, key, maxValueBytes, stamp)
	if err != nil || e.known {
		return err
	}
	key[0] = layout.Value
	if e.value, err = layout.Get(snapshot, key); err == nil && len(e.value) != e.size {
		err = fmt.Errorf("%w: the value has %d bytes, its record says %d", coord.ErrCorrupt, len(e.value), e.size)
	}
	e.known = err == nil
	return err
}

// awaitDurable waits until a record that was read is durable. Pebble shows records
// before that.
func (s *records) awaitDurable(stored moment) error {
	if stored.incarnation != s.clock.incarnation || int64(stored.clock) <= s.committed.Load() {
		return nil
	}
	s.committing.RLock()
	defer s.committing.RUnlock()
	if int64(stored.clock) > s.committed.Load() {
		return errors.New("the commit that wrote it failed")
	}
	return nil
}

// own returns what a call stores. It shares no memory with the call, unless that was owned.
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

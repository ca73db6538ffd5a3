package pebble

import (
	"bytes"
	"encoding/binary"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/resident"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
)

// storedVersion is the version that a node stores for a key.
type storedVersion struct {
	head   coord.Head // head is the version's metadata, and is zero if the key is absent.
	size   int        // size is the length of the stored value, even if the value is not loaded.
	value  []byte
	loaded bool // loaded is set if value holds the stored value, and false if only the metadata was read.
}

// entry is a key together with the version that this node stores for the key.
type entry struct {
	key coord.Position
	storedVersion
	changedAt time.Duration // changedAt is the node's running time when the key last changed, or a later time.
}

// cache keeps the metadata and the small values of committed keys in memory. The metadata is encoded as:
//
//	entry.changedAt | size of the value | coord.Head
type cache struct {
	*resident.Cache
	intern       func([]byte) string
	hits, misses atomic.Uint64
}

// scratch is a buffer on the stack that is large enough to encode most keys and most version metadata.
type scratch [128]byte

func (s *scratch) key(p *coord.Position) []byte {
	return layout.AppendKey(s[:0], layout.Record, p)[1:]
}

// rank makes receipts and idempotency records guests of the cache, given a result of scratch.key. A new stamped key
// ranks above the evicted ones, so the first attempt of its call needs no lookup on disk even if the cache is full.
func rank(key []byte) resident.Rank {
	const tokenBytes = 8
	_, name, _ := bytes.Cut(key[tokenBytes:], []byte{0})
	const startBytes = 32 // The prefix and the stamp end within this length.
	start := string(name[:min(len(name), startBytes)])
	if !coord.IsReceiptKey(start) {
		return 0
	}
	return 1 + resident.Rank(max(coord.StampOf(start), 0))
}

func (s *scratch) record(e *entry) resident.Record {
	if !e.head.Exists() {
		return resident.Record{}
	}
	head := binary.AppendUvarint(s[:0], uint64(e.changedAt))
	head = binary.AppendUvarint(head, uint64(e.size))
	return resident.Record{Head: headcodec.AppendHead(head, &e.head), Value: e.value}
}

// get fills in e from the cache, with a copy of the value if that has at most valueLimit bytes. After a miss, the
// caller may read the database and call fill, which uses the returned count to detect a commit in between.
func (c *cache) get(e *entry, valueLimit int) (count resident.WriteCount, found bool) {
	return c.getWith(headcodec.Decoder{Intern: c.intern}, e, valueLimit)
}

// getWith is like get, but lets the caller choose how much of the head is decoded.
func (c *cache) getWith(heads headcodec.Decoder, e *entry, valueLimit int) (count resident.WriteCount, found bool) {
	count = c.Get(new(scratch).key(&e.key), func(r resident.Record) {
		e.storedVersion = storedVersion{loaded: true}
		if len(r.Head) == 0 {
			found = true // The cache knows that the key is absent.
			return
		}

		changedAt, n := binary.Uvarint(r.Head)
		size, m := binary.Uvarint(r.Head[n:])
		head, _, err := heads.Head(r.Head[n+m:])
		if err != nil {
			return // An undecodable entry counts as a miss, so the caller reads the database instead.
		}
		e.head = head
		e.changedAt = time.Duration(changedAt)
		e.size = int(size)

		// The cache may have the head without the value. That is a hit only if the caller does not want the value.
		valueCached := len(r.Value) == e.size
		e.loaded = valueCached && e.size <= max(valueLimit, 0)
		if e.loaded && e.size > 0 {
			e.value = bytes.Clone(r.Value) // r is valid only during this callback.
		}
		found = e.loaded || e.size > valueLimit
	})
	return count, found
}

// appendValue appends a key's value with some size, if the cache has it, and if it is unchanged since a running time.
// It decodes no head.
func (c *cache) appendValue(dst []byte, key *coord.Position, size int, since time.Duration) (_ []byte, found bool) {
	if size == 0 {
		return dst, true
	}
	c.Get(new(scratch).key(key), func(r resident.Record) {
		changedAt, n := binary.Uvarint(r.Head)
		found = n > 0 && time.Duration(changedAt) <= since && len(r.Value) == size
		if found {
			dst = append(dst, r.Value...)
		}
	})
	return dst, found
}

// lookUp fills in e from the cache like get, and also counts the hit or miss for the metrics.
func (c *cache) lookUp(e *entry, valueLimit int) bool {
	_, found := c.get(e, valueLimit)
	if found {
		c.hits.Add(1)
	} else {
		c.misses.Add(1)
	}
	return found
}

func (c *cache) fill(e *entry, count resident.WriteCount) {
	c.Fill(new(scratch).key(&e.key), new(scratch).record(e), count)
}

// add adds a stored key to a load of the cache.
func (c *cache) add(l resident.Load, e *entry) {
	l.Add(new(scratch).key(&e.key), new(scratch).record(e))
}

func (c *cache) apply(w *writer, changes []change) {
	w.whenDurable(func() {
		for i := range changes {
			e := changes[i].after
			c.Commit(new(scratch).key(&e.key), new(scratch).record(e))
		}
	})
}

// lose forgets all keys, because the cache cannot find those of a span. After Clear, it knows that all are absent.
func (c *cache) lose(w *writer, l *loss) { w.whenDurable(func() { c.Reset(l.total) }) }

func (*cache) load(*pebble.DB, *writer) error { return nil } // The cacheLoader does that in the background.
func (*cache) save(*writer)                   {}

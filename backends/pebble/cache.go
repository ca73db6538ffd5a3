package pebble

import (
	"bytes"
	"encoding/binary"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/resident"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
)

// held is the version that a node stores for a key.
type held struct {
	head  coord.Head // head is the version's metadata, and is zero if the key is absent.
	size  int        // size is the length of the stored value, even if the value is not loaded.
	value []byte
	known bool // known is set if value holds the stored value, and false if only the metadata was loaded.
}

// entry is a key together with the version that this node stores for the key.
type entry struct {
	key coord.Position
	held
	changed time.Duration // changed is the node's total uptime, across restarts, when the key last changed, or a later time.
}

// cache keeps the metadata and the small values of committed keys in memory. The metadata is encoded as:
//
//	entry.changed | size of the value | coord.Head
type cache struct {
	*resident.Cache
	intern       func([]byte) string
	hits, misses atomic.Uint64
}

// scratch is a buffer on the stack that is large enough to encode most keys and most version metadata.
type scratch [128]byte

func (s *scratch) key(p *coord.Position) []byte {
	return layout.AppendKey(s[:0], layout.Record, p.Token, p.Keyspace, p.Key)[1:]
}

func (s *scratch) record(e *entry) resident.Record {
	if !e.head.Exists() {
		return resident.Record{}
	}
	head := binary.AppendUvarint(binary.AppendUvarint(s[:0], uint64(e.changed)), uint64(e.size))
	return resident.Record{Head: headcodec.AppendHead(head, &e.head), Value: e.value}
}

// get fills in e from the cache, and copies the value unless larger than the size limit (wanted). After a miss, the
// caller may read the database and call fill, which uses the returned stamp to detect a commit in between.
func (c *cache) get(e *entry, wanted int) (stamp resident.Stamp, found bool) {
	stamp = c.Get(new(scratch).key(&e.key), func(r resident.Record) {
		e.held, found = (held{known: true}), true
		if len(r.Head) == 0 {
			return
		}
		changed, n := binary.Uvarint(r.Head)
		size, m := binary.Uvarint(r.Head[n:])
		head, _, err := headcodec.DecodeHead(r.Head[n+m:], c.intern)
		if err != nil {
			found = false // An undecodable entry counts as a miss, so the caller reads the database instead.
			return
		}
		e.head, e.changed, e.size = head, time.Duration(changed), int(size)
		if e.known = len(r.Value) == e.size && e.size <= max(wanted, 0); e.known && e.size > 0 {
			e.value = bytes.Clone(r.Value)
		}
		found = e.known || e.size > wanted
	})
	return stamp, found
}

// lookUp fills in e from the cache like get, and also counts the hit or miss for the metrics.
func (c *cache) lookUp(e *entry, wanted int) bool {
	_, found := c.get(e, wanted)
	if found {
		c.hits.Add(1)
	} else {
		c.misses.Add(1)
	}
	return found
}

func (c *cache) fill(e *entry, stamp resident.Stamp) {
	c.Fill(new(scratch).key(&e.key), new(scratch).record(e), stamp)
}

func (c *cache) commit(e *entry) { c.Commit(new(scratch).key(&e.key), new(scratch).record(e)) }

func (c *cache) load(l resident.Load, e *entry) {
	l.Add(new(scratch).key(&e.key), new(scratch).record(e))
}

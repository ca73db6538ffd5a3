// Package resident keeps the records of a database in memory, as far as they fit.
//
// A record has a key, a head (metadata) and a value. A shard that has the heads of all keys also knows which keys are
// absent, so a write needs no lookup in the database. If memory is short, a shard therefore evicts values before heads.
// Eviction spares recently used records, like the CLOCK algorithm (Corbató, 1968).
//
// Guests are records that only use the memory which the others leave free. A shard evicts all guests before anything
// else, and remembers the highest Rank among them. It so still knows that a guest of a higher rank is absent.
//
// The invariant: what the cache says about a key is the result of the key's last Commit. A record from the database
// may be outdated on arrival, so Fill and Load accept a record only if no commit can have come in between.
//
// Records are packed into byte slices, so the garbage collector has no pointers to follow.
package resident

import (
	"hash/maphash"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
)

// Record is what the cache holds for a key: the encoded metadata of the key's version, and possibly the value.
type Record struct {
	Head  []byte // Head is the encoded metadata, and is empty if the key is absent.
	Value []byte // Value is empty if the value is empty or not in memory.
}

// Rank is 0 for an ordinary key, and positive for a guest. New guests should have higher ranks than old ones.
type Rank int64

// Cache is a set of shards. Cache is safe for concurrent use, and copies all arguments.
type Cache struct {
	seed   maphash.Seed
	shards []shard
	loads  atomic.Uint64
	bytes  int64
	lent   atomic.Int64 // lent is the part of bytes that the shards must leave unused.
}

// shardBytes is the largest size of a shard, and so limits how long compacting a shard's memory blocks the shard.
const shardBytes = 256 << 10

// New returns an empty cache that grows up to the given size. Every lookup misses at first.
// The function rank must always give the same result for a key.
func New(bytes int64, rank func(key []byte) Rank) *Cache {
	c := &Cache{seed: maphash.MakeSeed(), shards: make([]shard, bytes/shardBytes+1), bytes: bytes}
	for i := range c.shards {
		c.shards[i].seed = c.seed
		c.shards[i].limit = int(bytes / int64(len(c.shards)))
		c.shards[i].ranker = rank
		c.shards[i].lacks = everything()
	}
	return c
}

// Capacity returns the size up to which the cache may grow.
func (c *Cache) Capacity() int64 { return c.bytes - c.lent.Load() }

// Lend sets how much of its memory the cache leaves to others, up to a half. Calls must not overlap.
func (c *Cache) Lend(bytes int64) {
	step := c.bytes/32 + 1 // Rounding up to a step saves repacking the shards for each small change.
	bytes = min((bytes+step-1)/step*step, c.bytes/2)
	before := c.lent.Swap(bytes)
	if before == bytes {
		return
	}
	c.each(func(s *shard) {
		s.limit = int(c.Capacity() / int64(len(c.shards)))
		if cap(s.cells)+slotBytes*len(s.slots) > s.limit {
			s.repack(0)
		}
	})
}

// lock returns the locked shard of a key, and the key's hash.
func (c *Cache) lock(key []byte) (*shard, uint32) {
	hash := maphash.Bytes(c.seed, key)
	s := &c.shards[hash>>32*uint64(len(c.shards))>>32]
	s.mu.Lock()
	return s, uint32(hash)
}

// WriteCount counts the writes to a cache shard, so that Fill can reject a database read that a write has overtaken.
type WriteCount uint64

// Get passes the record of a key to the callback, if the cache knows the key. The record is valid only during the
// callback, which must not use the cache. After a miss, the caller passes the returned count to Fill.
func (c *Cache) Get(key []byte, read func(Record)) WriteCount {
	s, hash := c.lock(key)
	defer s.mu.Unlock()
	if _, found := s.find(key, hash); found != nil {
		found.setFlag(flagUsed)
		read(Record{found.head(), found.value()})
	} else if !s.lacks.includes(s.rank(key)) {
		read(Record{})
	}
	return s.writes
}

// Fill caches a record that was read from the database after a miss, unless the key's shard has had a Commit since the
// miss. writes is the result of the Get that missed.
func (c *Cache) Fill(key []byte, r Record, writes WriteCount) {
	s, hash := c.lock(key)
	defer s.mu.Unlock()
	if s.writes == writes {
		s.put(key, hash, r)
	}
}

// Commit sets the record of a key after the database has changed. Commits must not overlap.
func (c *Cache) Commit(key []byte, r Record) {
	s, hash := c.lock(key)
	defer s.mu.Unlock()
	s.writes++
	s.put(key, hash, r)
}

// each calls f with every shard in turn, holding the shard's lock.
func (c *Cache) each(f func(*shard)) {
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		f(s)
		s.mu.Unlock()
	}
}

// Reset forgets all records and cancels a Load in progress. empty says that the database has no keys.
func (c *Cache) Reset(empty bool) {
	c.each(func(s *shard) {
		s.writes++
		s.cells = nil
		s.slots = nil
		s.keys = 0
		s.load = 0
		s.lacks = everything()
		if empty {
			s.lacks = uncached{}
		}
	})
}

// Stats returns the allocated memory, and the share of the shards that hold the heads of all ordinary keys.
func (c *Cache) Stats() (stats coord.KeyCacheStats) {
	complete := 0
	c.each(func(s *shard) {
		stats.Bytes += int64(cap(s.cells) + slotBytes*len(s.slots))
		if !s.lacks.ordinary {
			complete++
		}
	})
	stats.Complete = float64(complete) / float64(len(c.shards))
	return stats
}

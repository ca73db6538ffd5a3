package pebble

import (
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
)

const (
	// cachedValueBytes is the size up to which a value is cached with its head.
	cachedValueBytes = 1 << 10
	// cachedKeyBytes is about what a cached key takes without its value.
	cachedKeyBytes = 512
)

// held is what a node holds for a key.
type held struct {
	head  coord.Head // zero: nothing
	size  int        // of the value
	value []byte
	known bool // value is complete
}

// entry is the cached state of a key. Only its field before changes.
type entry struct {
	key coord.Position
	held
	at      time.Duration         // clock of the commit that wrote it; 0: it was read
	changed time.Duration         // the node's clock when it got the newest change, or later
	before  atomic.Pointer[entry] // the state before that commit, until it is durable
}

// cache has one slot for each key, chosen by the key's token. Another key with the same
// slot replaces it. A commit stages its entries before it begins. They become visible,
// all at once, when committed reaches their clock.
type cache struct {
	slots     []atomic.Pointer[entry]
	committed atomic.Int64 // clock of the last durable commit

	maxValues int64
	values    atomic.Int64 // bytes of cached values
}

// newCache makes a cache for about as many bytes. Half of them are for values.
func newCache(bytes int64) *cache {
	return &cache{slots: make([]atomic.Pointer[entry], bytes/2/cachedKeyBytes), maxValues: bytes / 2}
}

func (c *cache) slot(key *coord.Position) *atomic.Pointer[entry] {
	return &c.slots[uint64(key.Token)%uint64(len(c.slots))]
}

// get returns what is durable for a key, or nil if the key is not cached.
func (c *cache) get(key *coord.Position) *entry {
	e := c.slot(key).Load()
	if e == nil || e.key.Key != key.Key || e.key.Keyspace != key.Keyspace || e.key.Token != key.Token {
		return nil
	}
	if int64(e.at) > c.committed.Load() {
		if before := e.before.Load(); before != nil {
			return before
		}
	}
	return e
}

// observe returns the entry in a key's slot, to be passed to fill after the key was read
// from the database. It reports false if a commit is in progress that the read may miss.
func (c *cache) observe(key *coord.Position) (seen *entry, fill bool) {
	committed := c.committed.Load()
	seen = c.slot(key).Load()
	return seen, seen == nil || int64(seen.at) <= committed
}

// fill caches an entry that was read, unless the slot has changed since observe.
func (c *cache) fill(seen, e *entry) {
	if c.slot(&e.key).CompareAndSwap(seen, e) {
		c.count(seen, e)
	}
}

// stage caches the state that a commit is about to write.
func (c *cache) stage(before, after *entry) {
	after.before.Store(before)
	c.count(c.slot(&after.key).Swap(after), after)
}

// clear forgets everything. The database must not be read concurrently.
func (c *cache) clear() {
	for i := range c.slots {
		c.slots[i].Store(nil)
	}
	c.values.Store(0)
}

func (c *cache) count(replaced, e *entry) {
	change := int64(len(e.value))
	if replaced != nil {
		change -= int64(len(replaced.value))
	}
	c.values.Add(change)
}

// keeps reports whether there is room to cache a value of a size.
func (c *cache) keeps(size int) bool {
	return size <= cachedValueBytes && (size == 0 || c.values.Load() < c.maxValues)
}

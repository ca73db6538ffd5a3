package resident

import (
	"bytes"
	"hash/maphash"
	"iter"
	"math"
	"sync"
)

// shard is one part of the cache: a hash table with linear probing. Only the compaction in repack removes keys.
type shard struct {
	seed   maphash.Seed
	limit  int // limit is the maximum size of the records and the hash table together, in bytes.
	ranker func(key []byte) Rank

	mu      sync.Mutex
	cells   []byte // cells holds the encoded records back to back, oldest first.
	key     []byte // key is a reusable buffer.
	slots   []slot
	keys    int // keys is the number of used slots.
	writes  WriteCount
	load    uint64   // load identifies the Load that is filling the shard, or is 0.
	lacks   uncached // Outside lacks, a key that the shard does not hold is absent from the database.
	evicted uncached // evicted covers the keys that the shard has lost since the last Load began.
}

// rank returns the Rank of a key. The key is copied, so that the caller's buffer can stay on the stack.
func (s *shard) rank(key []byte) Rank {
	s.key = append(s.key[:0], key...)
	return s.ranker(s.key)
}

// uncached is a set of keys that may be missing from a shard. The zero value is empty.
type uncached struct {
	ordinary bool // ordinary includes all keys except guests.
	guests   Rank // The guests up to this rank are included.
}

func everything() uncached { return uncached{true, math.MaxInt64} }

func (u *uncached) includes(r Rank) bool {
	if r == 0 {
		return u.ordinary
	}
	return r <= u.guests
}

func (u *uncached) add(r Rank) {
	u.ordinary = u.ordinary || r == 0
	u.guests = max(u.guests, r)
}

// slot is an entry of the hash table, and 0 if free. A used slot has the position of a record in the upper half, and
// 16 bits of the key's hash in the lower half. The hash bits save most comparisons of keys.
type slot uint32

const slotBytes = 4

func newSlot(offset int, hash uint32) slot { return slot(offset/cellUnit+1)<<16 | slot(uint16(hash)) }

func (s slot) offset() int { return (int(s>>16) - 1) * cellUnit }

// find returns a key's hash table slot and encoded record, or a free slot and nil. Without a table, both are nil.
func (s *shard) find(key []byte, hash uint32) (*slot, cell) {
	if len(s.slots) == 0 {
		return nil, nil
	}
	for i := int(uint64(hash) * uint64(len(s.slots)) >> 32); ; i++ {
		if i == len(s.slots) {
			i = 0
		}
		at := &s.slots[i]
		if *at == 0 {
			return at, nil
		}
		if uint16(*at) != uint16(hash) {
			continue
		}
		if c := cell(s.cells[at.offset():]); !c.has(flagReplaced) && bytes.Equal(c.key(), key) {
			return at, c
		}
	}
}

// put stores a record, and overwrites the key's previous record in place if the new record fits.
func (s *shard) put(key []byte, hash uint32, r Record) {
	largest := min(maxCell, s.limit/16)
	if cellSize(len(key), len(r.Head), len(r.Value)) > largest {
		r.Value = nil
	}
	size := cellSize(len(key), len(r.Head), len(r.Value))
	at, old := s.find(key, hash)
	if old != nil && old.size() >= size {
		old.write(old.size(), key, r)
		return
	}
	if old != nil {
		old.setFlag(flagReplaced)
	}
	if size > largest {
		s.loseKey(key)
		return
	}
	if len(s.cells)+size > cap(s.cells) || (old == nil && s.keys >= len(s.slots)*7/8) {
		s.repack(size)
		at, _ = s.find(key, hash)
	}
	if *at == 0 {
		s.keys++
	}
	offset := len(s.cells)
	s.cells = s.cells[:offset+size]
	*at = newSlot(offset, hash)
	s.cells[offset] = 0
	if s.rank(key) > 0 {
		s.cells[offset] = flagGuest
	}
	cell(s.cells[offset:]).write(size, key, r)
}

func (s *shard) loseKey(key []byte) {
	rank := s.rank(key)
	s.lacks.add(rank)
	s.evicted.add(rank)
}

// needed iterates over the encoded records that are not garbage. The loop body may overwrite the current record.
func (s *shard) needed() iter.Seq[cell] {
	cells := s.cells
	lacks := s.lacks
	return func(yield func(cell) bool) {
		for len(cells) > 0 {
			c := cell(cells)
			cells = cells[c.size():]
			garbage := c.has(flagReplaced) || (len(c.head()) == 0 && !lacks.includes(s.rank(c.key())))
			if !garbage && !yield(c) {
				return
			}
		}
	}
}

// slotsFor returns the number of slots for a number of keys, with room for a third more keys.
func slotsFor(keys int) int { return keys*3/2 + 8 }

// usage holds the bytes of a shard's metadata (heads) and values, indexed by cold, hot (recently used) or guest.
type usage struct{ heads, values [3]int }

const cold, hot, guest = 0, 1, 2

func (u usage) total() (bytes int) {
	for t := range u.heads {
		bytes += u.heads[t] + u.values[t]
	}
	return bytes
}

func temperature(c cell) int {
	if c.has(flagGuest) {
		return guest
	}
	if c.has(flagUsed) {
		return hot
	}
	return cold
}

// surplus returns how many bytes of metadata and values of each kind must be evicted to get down to the given size.
func (u usage) surplus(most int, allHeads bool) (drop usage) {
	excess := u.total() - most
	take := func(bytes int) int {
		bytes = max(min(bytes, excess), 0)
		excess -= bytes
		return bytes
	}
	drop.values[guest] = take(u.values[guest])
	drop.heads[guest] = take(u.heads[guest])
	drop.values[cold] = take(u.values[cold])
	if allHeads && excess <= u.values[hot] {
		drop.values[hot] = take(u.values[hot])
	}
	// If metadata must be evicted, the metadata of keys not read recently goes before the values of recently read keys.
	drop.heads[cold] = take(u.heads[cold])
	drop.values[hot] += take(u.values[hot])
	drop.heads[hot] = take(u.heads[hot])
	return drop
}

// repack compacts the shard's memory, and makes room for a new record of the given size. A full shard evicts until an
// eighth of its limit is free, so that the work is amortised over many records.
func (s *shard) repack(more int) {
	var held usage
	keys := 0
	for c := range s.needed() {
		head, value := c.sizes()
		held.heads[temperature(c)] += head
		held.values[temperature(c)] += value
		keys++
	}
	if want := slotsFor(keys); want > len(s.slots) || want < len(s.slots)/2 {
		s.slots = make([]slot, want)
	}
	clear(s.slots)
	limit := s.limit - slotBytes*len(s.slots)
	drop := held.surplus(limit-s.limit/8, !s.lacks.ordinary || (s.load != 0 && !s.evicted.ordinary))

	all := held.total()
	cells := s.needed()
	packed := s.cells[:0]
	if want := min(all+all/2+4*more, limit); want > cap(packed) ||
		want < cap(packed)/2 || limit < cap(packed)-s.limit/64 {
		packed = make([]byte, 0, want)
	}
	s.cells = packed
	s.keys = 0
	for c := range cells {
		head, value := c.sizes()
		key := c.key()
		r := Record{c.head(), c.value()}
		t := temperature(c)
		if drop.values[t] > 0 {
			drop.values[t] = drop.values[t] - value
			r.Value = nil
			value = 0
		}
		if drop.heads[t] > 0 {
			drop.heads[t] -= head
			s.loseKey(key)
			continue
		}
		hash := uint32(maphash.Bytes(s.seed, key))
		offset := len(s.cells)
		at, _ := s.find(key, hash)
		s.cells = s.cells[:offset+head+value]
		*at = newSlot(offset, hash)
		s.cells[offset] = c[0] & flagGuest
		cell(s.cells[offset:]).write(head+value, key, r)
		s.keys++
	}
}

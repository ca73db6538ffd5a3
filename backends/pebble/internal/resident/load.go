package resident

// Load fills a cache from the database, while commits continue.
//
// A key that was committed after BeginLoad is in the shard, even if the commit removed the key, so Add ignores an
// outdated record. An eviction breaks that guarantee, so Add also ignores what may have been evicted.
type Load struct {
	cache *Cache
	id    uint64
}

// BeginLoad starts to fill the cache, and cancels any earlier Load. No commit may be in progress.
func (c *Cache) BeginLoad() Load {
	l := Load{c, c.loads.Add(1)}
	c.each(func(s *shard) {
		s.load = l.id
		s.evicted = uncached{}
	})
	return l
}

// Add adds a record that was read after BeginLoad.
func (l Load) Add(key []byte, r Record) {
	s, hash := l.cache.lock(key)
	defer s.mu.Unlock()
	rank := s.rank(key)
	if s.load != l.id || !s.lacks.includes(rank) || s.evicted.includes(rank) {
		return
	}
	if _, found := s.find(key, hash); found == nil {
		s.put(key, hash, r)
	}
}

// Finish tells the shards that they lack only what they have evicted. The caller must have added all records,
// or have called Omit.
func (l Load) Finish() {
	l.cache.each(func(s *shard) {
		if s.load == l.id {
			s.load = 0
			s.lacks = s.evicted
		}
	})
}

// Full reports whether no shard accepts further ordinary keys, because it has evicted some or the Load is cancelled.
func (l Load) Full() bool {
	for i := range l.cache.shards {
		s := &l.cache.shards[i]
		s.mu.Lock()
		full := s.load != l.id || s.evicted.ordinary
		s.mu.Unlock()
		if !full {
			return false
		}
	}
	return true
}

// Omit records that the caller will not add the remaining ordinary keys, nor the guests, which have at most a rank.
func (l Load) Omit(guests Rank) {
	l.cache.each(func(s *shard) {
		if s.load == l.id {
			s.evicted.ordinary = true
			s.evicted.add(guests)
		}
	})
}

// smallHead is the assumed size of a cell without its value, if a shard has no such cell to measure.
// The guess is low, because a Load that fails leaves cells for a better one.
const smallHead = 48

// HasRoom reports whether a Load would probably add all ordinary keys or all guests, given the database's numbers of
// ordinary keys and guests. Keys are spread evenly, so one shard that lacks them stands for all.
func (c *Cache) HasRoom(ordinary, guests int64) bool {
	var room, triedOrdinary, triedGuests bool
	shards := int64(len(c.shards))
	c.each(func(s *shard) {
		if s.lacks.ordinary && !triedOrdinary {
			triedOrdinary = true
			head, _ := s.measure(false)
			room = room || s.fits(head*ordinary/shards)
		}
		if s.lacks.guests > 0 && !triedGuests {
			triedGuests = true
			head, values := s.measure(false)
			guestHead, _ := s.measure(true)
			room = room || s.fits((head*ordinary+guestHead*guests)/shards+values)
		}
	})
	return room
}

// fits leaves a margin for the hash table and for uneven shards, so that a Load is rarely in vain.
func (s *shard) fits(bytes int64) bool { return bytes <= int64(s.limit)*3/4 }

// measure returns the mean size of a head and the total size of the values, of the guests or of the other records.
func (s *shard) measure(guests bool) (meanHead, values int64) {
	heads := int64(smallHead)
	count := int64(1)
	for c := range s.needed() {
		if c.has(flagGuest) == guests && len(c.head()) > 0 {
			head, value := c.sizes()
			heads += int64(head)
			values += int64(value)
			count++
		}
	}
	return heads / count, values
}

// DropAbsent frees the records of absent keys, which would take the room of the next Load, and cancels any Load.
func (c *Cache) DropAbsent() {
	c.each(func(s *shard) {
		s.load = 0
		for held := range s.needed() {
			if len(held.head()) == 0 {
				held.setFlag(flagReplaced)
			}
		}
	})
}

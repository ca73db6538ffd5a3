package resident

// Load fills a cache from a snapshot of the database, while commits continue.
//
// A key that was committed after the snapshot is in the shard, even if the commit removed the key, so Add ignores the
// snapshot's outdated record. An eviction breaks that guarantee, so a shard that evicts a key is not filled further.
type Load struct {
	cache *Cache
	id    uint64
}

// BeginLoad starts to fill the cache from a snapshot, and cancels any earlier Load. No commit may happen between
// the snapshot and this call.
func (c *Cache) BeginLoad() Load {
	l := Load{c, c.loads.Add(1)}
	c.each(func(s *shard) {
		if !s.complete {
			s.load = l.id
		}
	})
	return l
}

// Add adds a record of the snapshot.
func (l Load) Add(key []byte, r Record) {
	s, hash := l.cache.lock(key)
	defer s.mu.Unlock()
	if s.load != l.id {
		return
	}
	if _, found := s.find(key, hash); found == nil {
		s.put(key, hash, r)
	}
}

// Finish tells the filled shards that they now know all keys. The caller must have added all records of the snapshot.
func (l Load) Finish() {
	l.cache.each(func(s *shard) {
		if s.load == l.id {
			s.load, s.complete = 0, true
		}
	})
}

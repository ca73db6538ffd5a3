package protocol

import (
	"hash/maphash"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// HLC issues the versions of one coordinator. The timestamps come from a hybrid logical clock (Kulkarni et al.,
// "Logical Physical Clocks", 2014), which needs no separate logical part because nanoseconds leave enough room.
// The HLC also remembers the highest vector clock counter of each recently written key.
//
// The invariant: a version's timestamp is above the timestamp of every version that the writer has seen or issued
// for the key, so the order agrees with causality.
//
// A timestamp is the wall clock, or one more than every timestamp seen or issued, whichever is later. If the wall
// clock reads 100 and a replica holds 105, the next two timestamps are 106 and 107. Once the wall clock reads 110,
// the next timestamp is 110.
//
// One exception keeps a broken clock elsewhere from spreading. If a key's version is further ahead of the wall clock
// than maxOffset, only the next timestamp of that key is raised above the version.
type HLC struct {
	writer    coord.Writer
	wall      func() time.Time
	maxOffset time.Duration
	last      atomic.Int64 // last is the highest timestamp that HLC.tick has issued, for any key.
	// Stuck is signalled when the HLC has issued a timestamp that is further ahead of the wall clock than replicas
	// accept. The owner should then call Reincarnate. The capacity is 1.
	Stuck  chan struct{}
	seed   maphash.Seed
	shards [hlcShards]hlcShard
}

// NewHLC returns the clock of a writer. The clock is safe for concurrent use.
func NewHLC(writer coord.Writer, wall func() time.Time, maxOffset time.Duration) *HLC {
	return &HLC{
		writer: writer, wall: wall, maxOffset: maxOffset, Stuck: make(chan struct{}, 1), seed: maphash.MakeSeed(),
	}
}

// A shard remembers the vector clock counters of at least the last hlcShardKeys written keys, by token. Of two keys
// with the same token, the one written last is kept. A forgotten key may get the same counter twice. This is harmless,
// because timestamp and writer identify a version. hlcShard.forgotten keeps the highest timestamp of all forgotten
// keys, because HLC.last does not cover timestamps that are far ahead of the wall clock.
const (
	hlcShards    = 64
	hlcShardKeys = 256
)

type hlcShard struct {
	mu        sync.Mutex
	recent    map[ring.Token]issued
	older     map[ring.Token]issued
	forgotten int64 // forgotten is the highest timestamp issued for any key evicted from the shard.
	_         [64]byte
}

// issued is what the HLC remembers about a key. The type has no pointers, which would keep requests in memory.
type issued struct {
	name    uint64 // name is a hash of tenant and key, which distinguishes keys with the same token.
	counter int64  // counter is the highest vector clock counter issued for the key.
	last    int64  // last is the highest timestamp issued for the key.
}

// issue returns the metadata of a new version of a key. seen is the highest timestamp of the versions that it
// replaces, and clock is the join of their vector clocks. The intent is IntentWrite, so that replicas check this
// process's clock, or IntentPropose if the timestamp is far in the future only because a replica's version was.
func (s *HLC) issue(
	token ring.Token, tenant, key string, seen int64, clock coord.Clock, tombstone bool,
) (coord.Head, coord.Intent) {
	shard := &s.shards[token%hlcShards]
	shard.mu.Lock()
	defer shard.mu.Unlock()
	mine := shard.find(token, s.name(tenant, key))

	var timestamp int64
	intent := coord.IntentWrite
	wall := s.wall().UnixNano()
	above := max(seen, mine.last)
	if above-wall > int64(s.maxOffset) {
		if mine.last-wall <= int64(s.maxOffset) { // The HLC may have forgotten a far-future timestamp of this key.
			above = max(above, shard.forgotten)
		}
		timestamp = above + 1
		if s.last.Load()-wall <= int64(s.maxOffset) {
			intent = coord.IntentPropose
		} else if timestamp-seen > int64(time.Second) {
			// Replicas accept a timestamp far in the future only if it is just above the version that they hold.
			// The new timestamp is over a second above, so this process's HLC is too far ahead and must be restarted.
			s.signal()
		}
	} else {
		timestamp = s.tick(wall, above)
	}
	mine.last = timestamp
	mine.counter = max(mine.counter, clock.Counter(s.writer.ID)) + 1
	shard.recent[token] = mine
	return coord.Head{
		Timestamp: timestamp,
		Writer:    s.writer,
		Clock:     clock.With(s.writer.ID, mine.counter, timestamp),
		Tombstone: tombstone,
	}, intent
}

// tick issues the next timestamp: the highest of wall, above+1 and the last issued timestamp plus 1.
func (s *HLC) tick(wall, above int64) int64 {
	for {
		last := s.last.Load()
		next := max(wall, last+1, above+1)
		if s.last.CompareAndSwap(last, next) {
			if last-wall > int64(s.maxOffset) {
				s.signal()
			}
			return next
		}
	}
}

// signal reports on s.Stuck that this HLC has run so far ahead of the wall clock that replicas reject its timestamps.
func (s *HLC) signal() {
	select {
	case s.Stuck <- struct{}{}:
	default:
	}
}

// Reincarnate makes the HLC continue as writer w, like a restarted process: all keys are forgotten, and timestamps
// start again from the wall clock.
func (s *HLC) Reincarnate(w coord.Writer) {
	for i := range s.shards {
		s.shards[i].mu.Lock()
	}
	s.writer = w
	s.last.Store(0)
	select {
	case <-s.Stuck: // A pending signal that the HLC is too far ahead concerns the previous incarnation.
	default:
	}
	for i := range s.shards {
		s.shards[i].recent, s.shards[i].older, s.shards[i].forgotten = nil, nil, 0
	}
	for i := range s.shards {
		s.shards[i].mu.Unlock()
	}
}

// name returns a hash of a key's full name. If two keys have the same hash and the same token, the only effect is
// that counters and timestamps are higher than necessary.
func (s *HLC) name(tenant, key string) uint64 {
	return maphash.String(s.seed, key) ^ bits.RotateLeft64(maphash.String(s.seed, tenant), 1)
}

// find returns what the shard remembers about a key. The caller holds mu, and stores the updated entry in recent.
func (s *hlcShard) find(token ring.Token, name uint64) issued {
	e, ok := s.recent[token]
	if !ok {
		if len(s.recent) >= hlcShardKeys {
			s.age()
		}
		if s.recent == nil {
			s.recent = make(map[ring.Token]issued)
		}
		if e, ok = s.older[token]; !ok {
			return issued{name: name}
		}
	}
	if e.name != name {
		s.forgotten = max(s.forgotten, e.last)
		return issued{name: name}
	}
	return e
}

// age forgets the counters and timestamps of the keys that were not written since the previous call of age.
func (s *hlcShard) age() {
	for token, e := range s.older {
		if _, ok := s.recent[token]; !ok {
			s.forgotten = max(s.forgotten, e.last)
		}
	}
	s.older, s.recent = s.recent, s.older
	clear(s.recent)
}

// Latest returns the highest timestamp issued so far, except those issued only to exceed a version far in the future.
func (s *HLC) Latest() int64 { return s.last.Load() }

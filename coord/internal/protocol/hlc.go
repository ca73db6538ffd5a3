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
	lag       func() time.Duration // lag returns how far the wall clock of any other writer may be behind.
	maxOffset time.Duration
	last      atomic.Int64 // last is the highest timestamp that HLC.tick has issued, for any key.
	// Stuck is signalled when the HLC has issued a timestamp that is further ahead of the wall clock than replicas
	// accept. The owner should then call Reincarnate. The capacity is 1.
	Stuck  chan struct{}
	seed   maphash.Seed
	shards [hlcShards]hlcShard
}

// NewHLC returns the clock of a writer. The clock is safe for concurrent use.
func NewHLC(writer coord.Writer, wall func() time.Time, lag func() time.Duration, maxOffset time.Duration) *HLC {
	return &HLC{
		writer: writer, wall: wall, lag: lag, maxOffset: maxOffset,
		Stuck: make(chan struct{}, 1), seed: maphash.MakeSeed(),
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
func (h *HLC) issue(
	token ring.Token, tenant, key string, seen int64, clock coord.Clock, tombstone bool,
) (coord.Head, coord.Intent) {
	shard := &h.shards[token%hlcShards]
	shard.mu.Lock()
	defer shard.mu.Unlock()

	// Concurrent writes of this coordinator may all have seen the same version. Each also exceeds what was last issued
	// for the key, so that they get different timestamps and counters.
	entry := shard.find(token, h.name(tenant, key))
	timestamp, intent := h.nextTimestamp(shard, seen, entry.last)
	entry.last = timestamp
	entry.counter = max(entry.counter, clock.Counter(h.writer.ID)) + 1
	shard.recent[token] = entry

	return coord.Head{
		Timestamp: timestamp,
		Writer:    h.writer,
		Clock:     clock.With(h.writer.ID, entry.counter, timestamp),
		Tombstone: tombstone,
	}, intent
}

// issueForKeys returns the ballot of a multi-key round, above the timestamp seen, and the intent as issue does.
//
// The ballot also exceeds what was issued for each key, and so spreads one key's timestamp from a broken clock to the
// other keys. Unless spreads is set, issueForKeys reports false instead.
func (h *HLC) issueForKeys(
	tenant string, keys []coord.RoundKey, seen int64, spreads bool,
) (_ coord.Ballot, _ coord.Intent, ok bool) {
	for spreads || !h.farAhead(seen, h.wall().UnixNano()) {
		ballot, intent := h.draw(keys[0].Token, seen)
		if seen, ok = h.claim(tenant, keys, ballot); ok {
			return ballot, intent, true
		}
	}
	return coord.Ballot{}, 0, false
}

// draw returns a ballot above the timestamp seen. It may have been issued for some key already.
func (h *HLC) draw(token ring.Token, seen int64) (coord.Ballot, coord.Intent) {
	shard := &h.shards[token%hlcShards]
	shard.mu.Lock()
	defer shard.mu.Unlock()
	timestamp, intent := h.nextTimestamp(shard, seen, 0)
	return coord.Ballot{Timestamp: timestamp, Writer: h.writer}, intent
}

// claim records a ballot as issued for all keys. If it is not new for one of them, claim reports false, and returns
// the timestamp that another ballot must exceed.
func (h *HLC) claim(tenant string, keys []coord.RoundKey, ballot coord.Ballot) (above int64, ok bool) {
	farAhead := h.farAhead(ballot.Timestamp, h.wall().UnixNano())
	for i := range keys {
		token := keys[i].Token
		name := h.name(tenant, keys[i].Key)
		shard := &h.shards[token%hlcShards]

		shard.mu.Lock()
		entry := shard.find(token, name)
		above = entry.last
		if farAhead {
			above = max(above, shard.forgotten) // The shard may have evicted this very timestamp of the key.
		}
		// After Reincarnate, the shard no longer knows what the ballot's writer has issued.
		ok = above < ballot.Timestamp && h.writer == ballot.Writer
		if ok {
			entry.last = ballot.Timestamp
			shard.recent[token] = entry
		}
		shard.mu.Unlock()

		if !ok {
			return max(above, ballot.Timestamp), false
		}
	}
	return 0, true
}

// nextTimestamp returns a timestamp for a key of the locked shard, above the highest that was seen on replicas and
// the last that was issued for the key. The intent is that of issue.
func (h *HLC) nextTimestamp(shard *hlcShard, seen, lastIssued int64) (int64, coord.Intent) {
	wall := h.wall().UnixNano()
	above := max(seen, lastIssued)
	if !h.farAhead(above, wall) {
		return h.tick(wall, above), coord.IntentWrite
	}

	// The key's timestamp comes from a broken clock. A tick would spread it to all keys, so only this key follows it.
	if !h.farAhead(lastIssued, wall) {
		// The shard may have evicted a far-future timestamp of this key, which must not be issued twice.
		above = max(above, shard.forgotten)
	}
	timestamp := above + 1
	if !h.farAhead(h.last.Load(), wall) {
		return timestamp, coord.IntentPropose // This HLC is not the broken clock.
	}

	// This HLC may be the broken clock, so a replica accepts the timestamp only if it is just above all that it
	// knows of the key. That need not hold for a quorum, however often the write is repeated.
	h.signalStuck()
	return timestamp, coord.IntentWrite
}

// farAhead reports whether a timestamp is further ahead of the wall clock than clocks may differ.
func (h *HLC) farAhead(timestamp, wall int64) bool { return timestamp-wall > int64(h.maxOffset) }

// tick issues the next timestamp: the highest of wall, above+1 and the last issued timestamp plus 1.
func (h *HLC) tick(wall, above int64) int64 {
	for {
		last := h.last.Load()
		next := max(wall, last+1, above+1)
		swapped := h.last.CompareAndSwap(last, next)
		if !swapped {
			continue // A key of another shard has taken a timestamp meanwhile.
		}
		if h.farAhead(last, wall) {
			h.signalStuck()
		}
		return next
	}
}

// signalStuck reports on h.Stuck that this HLC is so far ahead of the wall clock that replicas reject its timestamps.
func (h *HLC) signalStuck() {
	select {
	case h.Stuck <- struct{}{}:
	default:
	}
}

// Reincarnate makes the HLC continue as writer w, like a restarted process: all keys are forgotten, and timestamps
// start again from the wall clock.
func (h *HLC) Reincarnate(w coord.Writer) {
	// All shards are locked, or the old writer could issue one of its timestamps again from the reset clock.
	for i := range h.shards {
		h.shards[i].mu.Lock()
	}

	h.writer = w
	h.last.Store(0)
	select {
	case <-h.Stuck: // A pending signal that the HLC is too far ahead concerns the previous incarnation.
	default:
	}
	for i := range h.shards {
		shard := &h.shards[i]
		shard.recent = nil
		shard.older = nil
		shard.forgotten = 0
	}

	for i := range h.shards {
		h.shards[i].mu.Unlock()
	}
}

// name returns a hash of a key's full name. If two keys have the same hash and the same token, the only effect is
// that counters and timestamps are higher than necessary.
func (h *HLC) name(tenant, key string) uint64 {
	return maphash.String(h.seed, key) ^ bits.RotateLeft64(maphash.String(h.seed, tenant), 1)
}

// find returns what the shard remembers about a key. The caller holds mu, and stores the updated entry in recent.
func (s *hlcShard) find(token ring.Token, name uint64) issued {
	entry, ok := s.recent[token]
	if !ok {
		// The caller is about to add the token, so recent needs room for it.
		if len(s.recent) >= hlcShardKeys {
			s.rotate()
		}
		if s.recent == nil {
			s.recent = make(map[ring.Token]issued)
		}
		entry, ok = s.older[token]
	}

	if !ok {
		return issued{name: name}
	}
	if entry.name != name {
		// Another key has the same token, and is evicted.
		s.forgotten = max(s.forgotten, entry.last)
		return issued{name: name}
	}
	return entry
}

// rotate forgets the counters and timestamps of the keys that were not written since the previous call of rotate.
func (s *hlcShard) rotate() {
	for token, e := range s.older {
		if _, ok := s.recent[token]; !ok {
			s.forgotten = max(s.forgotten, e.last)
		}
	}
	s.older, s.recent = s.recent, s.older
	clear(s.recent)
}

// Latest returns the highest timestamp issued so far, except those issued only to exceed a version far in the future.
func (h *HLC) Latest() int64 { return h.last.Load() }

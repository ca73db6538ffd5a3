package acceptor

import (
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
)

const (
	// A replica remembers a key's promise for at least promiseMemory, unless there are more than maxPromises.
	promiseMemory = 10 * time.Second
	maxPromises   = 1 << 16
	// The upper bound of all Paxos promises is stored promiseLead above the highest promise, so it is seldom rewritten.
	promiseLead = time.Second
)

// Promises are the ballots that a replica has promised, by key. The promises are kept in memory. The replica stores
// only an upper bound of all promises, and after a restart every key counts as promised up to the bound.
//
// A ballot far ahead of the clock must not move all keys into the future. The replica stores such a ballot as the
// low-water mark of the key's range instead of raising the bound.
//
// Promises also tell whether a change may have been proposed that the replica has not received (see
// coord.Call.Undecided). The answer is per key while the key's promise is in memory, then per range, and after a
// restart the same for all keys.
//
// The methods are safe for concurrent use.
type Promises struct {
	wall      func() time.Time
	maxOffset time.Duration
	started   int64 // started is the upper bound of all promised Paxos ballots that was on disk at the replica's start.

	// rest is the highest timestamp among the promises that are no longer in memory, because of age or a restart.
	rest atomic.Int64
	size atomic.Int64

	mu            sync.RWMutex
	stored        int64
	recent, older map[coord.Position]promise
	turned        time.Duration
	// undecided holds, by token range, the highest timestamp of a change that may still be in flight for a key whose
	// Paxos promise was evicted from memory.
	undecided map[uint16]int64
}

type promise struct {
	ballot    coord.Ballot
	busyUntil time.Duration
	marked    bool // marked is set if the ballot is so far in the future that it is stored as a coord.LowWaterMark.
	// undecided is the highest timestamp that was promised for a change and not released: such a change may still be
	// in flight. before is the value that undecided returns to if this promise's ballot is released.
	undecided, before int64
	superseded        bool // superseded is set if a version at or above the timestamp in undecided is stored, or is being synced.
}

// Cover is what a replica must store before responding, so that a promise survives a restart.
type Cover struct {
	Stored       int64 // Stored is the new upper bound of all promised ballots' timestamps, or 0 if the bound stays.
	LowWaterMark int64 // LowWaterMark is a timestamp that new versions in the key's range must exceed, or 0.
}

// NewPromises returns the Paxos promises of a starting replica, where every key counts as promised up to the timestamp
// stored (the last Cover.Stored, or 0). maxOffset is how far ahead of the wall clock a ballot may normally be.
func NewPromises(stored int64, wall func() time.Time, maxOffset time.Duration) *Promises {
	p := &Promises{
		wall: wall, maxOffset: maxOffset, started: stored, stored: stored,
		recent: map[coord.Position]promise{}, undecided: map[uint16]int64{},
	}
	p.rest.Store(stored)
	return p
}

// lastWriter sorts after every real writer, so a ballot with lastWriter beats all ballots of the same timestamp.
var lastWriter = coord.Writer{ID: "\xff", Incarnation: math.MaxUint64}

// Of returns the ballot that is promised for a key.
func (p *Promises) Of(key *coord.Position) coord.Ballot {
	if p.size.Load() > 0 {
		p.mu.RLock()
		defer p.mu.RUnlock()
		return p.find(key).ballot
	}
	return p.general()
}

// general returns the ballot that counts as promised for every key that has no Paxos promise of its own in memory.
func (p *Promises) general() coord.Ballot {
	if rest := p.rest.Load(); rest != 0 {
		return coord.Ballot{Timestamp: rest, Writer: lastWriter}
	}
	return coord.Ballot{}
}

// Report returns Call.LowWaterMark and Call.Undecided for a key. held is the replica's version, and mark is the stored
// timestamp that new versions in the key's range must exceed. The result omits a promise far ahead of the clock,
// unless mark is far ahead too, because the other replicas may form a quorum without this replica.
func (p *Promises) Report(key *coord.Position, held *coord.Head, mark int64) (lowWaterMark, undecided int64) {
	// The range's low-water mark (mark) includes ballots that the range's former replicas have promised.
	promised, undecided := p.rest.Load(), max(mark, p.started)
	if p.size.Load() > 0 {
		p.mu.RLock()
		known := p.find(key)
		promised = known.ballot.Timestamp
		undecided = max(undecided, known.undecided, p.undecided[coord.RangeOf(key.Token)])
		p.mu.RUnlock()
	}
	if undecided <= held.Timestamp {
		undecided = 0
	}
	if promised > mark && (!p.farAhead(promised) || p.farAhead(mark)) {
		return promised, undecided
	}
	return mark, undecided
}

func (p *Promises) farAhead(timestamp int64) bool {
	return timestamp > p.wall().Add(p.maxOffset).UnixNano()
}

// find returns the promise for a key. The caller holds mu.
func (p *Promises) find(key *coord.Position) promise {
	if known, ok := p.recent[*key]; ok {
		return known
	}
	if known, ok := p.older[*key]; ok {
		return known
	}
	return promise{ballot: p.general()}
}

// Prepare promises to reject every ballot below b for a key, or returns an error that wraps ErrReplicaRejected.
// Held is the replica's version, mark is the low-water mark of the key's range, now is the replica's running time,
// and repeats is Call.Repeats. A ballot far ahead of the clock needs IntentPropose, unless the ballot is just above
// a known timestamp. For the duration of hold, Prepare rejects other ballots as busy, even from the same writer,
// because a preempted proposal may end in doubt.
func (p *Promises) Prepare(
	key *coord.Position, b coord.Ballot, intent coord.Intent, repeats bool,
	held *coord.Head, mark int64, now, hold time.Duration,
) (Cover, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := p.find(key)
	above := max(known.ballot.Timestamp, mark, held.Timestamp)
	order := b.Compare(known.ballot)
	switch {
	case known.busyUntil > now && order != 0:
		return Cover{}, &coord.PreemptedError{Above: above, Busy: true}
	case order < 0, b.Timestamp <= mark, b.Compare(held.Ballot()) <= 0:
		return Cover{}, &coord.PreemptedError{Above: above}
	}
	if intent != coord.IntentPropose {
		if err := checkAhead(b.Timestamp, above, p.wall(), p.maxOffset); err != nil {
			return Cover{}, err
		}
	}
	made := promise{
		ballot: b, busyUntil: now + hold, undecided: known.undecided,
		before: known.undecided, superseded: known.superseded,
	}
	if !repeats {
		if order == 0 {
			made.before = known.before
		}
		if made.before <= held.Timestamp {
			made.before = 0
		}
		made.undecided, made.superseded = b.Timestamp, false
	}
	return p.keep(key, made, now), nil
}

// Accept records that a version has passed Admit. A stored conditional version counts as a promise of the version's
// ballot. If a plain write has overtaken the version, so that stored is false, other proposers may proceed at once.
func (p *Promises) Accept(key *coord.Position, h *coord.Head, stored bool, now time.Duration) Cover {
	if !h.Conditional() {
		return Cover{}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !stored {
		p.amend(key, h.Ballot(), func(known *promise) { known.busyUntil, known.superseded = 0, true })
		return Cover{}
	}
	known := p.find(key)
	if h.Ballot().Compare(known.ballot) < 0 { // Only a repair may store a version below the promised ballot, and the promise stays.
		return Cover{}
	}
	// The promise keeps its undecided timestamp, because reads do not see the accepted version until it is on disk.
	return p.keep(key, promise{
		ballot: h.Ballot(), undecided: known.undecided, before: known.undecided, superseded: true,
	}, now)
}

// Release lets other proposers prepare a key at once, because nothing will be proposed under ballot b.
func (p *Promises) Release(key *coord.Position, b coord.Ballot) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.amend(key, b, func(known *promise) { known.busyUntil, known.undecided = 0, known.before })
}

// amend changes the promise for a key if the promise has ballot b. The caller holds mu.
func (p *Promises) amend(key *coord.Position, b coord.Ballot, change func(*promise)) {
	for _, m := range []map[coord.Position]promise{p.recent, p.older} {
		if known, ok := m[*key]; ok && known.ballot == b {
			change(&known)
			m[*key] = known
		}
	}
}

// keep records a promise, and evicts old promises from memory (see promiseMemory). The caller holds mu.
func (p *Promises) keep(key *coord.Position, made promise, now time.Duration) (cover Cover) {
	switch timestamp := made.ballot.Timestamp; {
	case p.farAhead(timestamp):
		made.marked, cover.LowWaterMark = true, timestamp
	case timestamp > p.stored:
		p.stored = timestamp + int64(promiseLead)
		cover.Stored = p.stored
	}
	if now-p.turned > promiseMemory || len(p.recent) >= maxPromises {
		for position, old := range p.older {
			if !old.marked {
				p.rest.Store(max(p.rest.Load(), old.ballot.Timestamp))
			}
			if old.undecided == 0 || old.superseded {
				continue
			}
			if _, renewed := p.recent[position]; !renewed && position != *key {
				at := coord.RangeOf(position.Token)
				p.undecided[at] = max(p.undecided[at], old.undecided)
			}
		}
		p.older, p.recent, p.turned = p.recent, map[coord.Position]promise{}, now
	}
	if _, known := p.recent[*key]; !known {
		own := *key
		own.Keyspace, own.Key = strings.Clone(key.Keyspace), strings.Clone(key.Key)
		key = &own
	}
	p.recent[*key] = made
	p.size.Store(int64(len(p.recent) + len(p.older)))
	return cover
}

// Stored returns the upper bound of all promises that the replica has stored.
func (p *Promises) Stored() int64 {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.stored
}

// checkAhead rejects a timestamp that is too far ahead of the replica's clock. Known is
// the highest timestamp that the replica knows for the key.
func checkAhead(timestamp, known int64, wall time.Time, maxOffset time.Duration) error {
	if timestamp <= max(wall.Add(maxOffset).UnixNano(), known+int64(justAbove)) {
		return nil
	}
	return fmt.Errorf("%w: timestamp is %v ahead of the replica's clock, at most %v is accepted",
		coord.ErrReplicaRejected, time.Unix(0, timestamp).Sub(wall).Round(time.Millisecond), maxOffset)
}

package acceptor

import (
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

const (
	// promiseMemory is how long a replica remembers the promise for a key at
	// least, unless there are more than maxPromises.
	promiseMemory = 10 * time.Second
	maxPromises   = 1 << 16
	// promiseLead is how much more than the highest promise a replica stores, so
	// that it seldom has to store the number again.
	promiseLead = time.Second
)

// Promises are the ballots that a replica has promised: it rejects lower ones for the
// same key. They are kept in memory. The replica stores one number that is above all
// of them, and after a restart all keys count as promised up to it.
//
// A ballot far ahead of the clock must not move all keys into the future. The replica
// stores it as the low-water mark of the key's range instead.
//
// Promises also tell whether a change may have been proposed that the replica has not
// received (see Call.Undecided). That is known for each key while its promise is in memory,
// then for its range, and after a restart only for all keys together.
//
// The methods are safe for concurrent use.
type Promises struct {
	wall      func() time.Time
	maxOffset time.Duration
	started   int64 // what was stored at the start

	// rest is the highest timestamp that was promised for a key without a promise
	// of its own: before the start, or long ago.
	rest atomic.Int64
	size atomic.Int64

	mu            sync.RWMutex
	stored        int64
	recent, older map[coord.Position]promise
	turned        time.Duration
	undecided     map[uint16]int64 // by range: the highest among the promises that were forgotten
}

type promise struct {
	ballot    coord.Ballot
	busyUntil time.Duration
	marked    bool // the low-water mark of its range covers it
	// undecided is the highest timestamp that was promised for a change and not released. A release
	// of ballot sets it back to before.
	undecided, before int64
	superseded        bool // the replica holds at least undecided, or is syncing such a version
}

// Cover is what a replica must store before it responds, so that a promise survives a restart.
type Cover struct {
	Stored       int64 // the new number for NewPromises, or 0
	LowWaterMark int64 // what the low-water mark of the key's range must be at least, or 0
}

// NewPromises returns the promises of a replica that starts. Stored is the number that
// it has stored, or 0. Wall is its wall clock. A ballot that is more than maxOffset ahead of
// it is far ahead.
func NewPromises(stored int64, wall func() time.Time, maxOffset time.Duration) *Promises {
	p := &Promises{wall: wall, maxOffset: maxOffset, started: stored, stored: stored, recent: map[coord.Position]promise{}, undecided: map[uint16]int64{}}
	if mutant.Planted != mutant.PromiseInMemory {
		p.rest.Store(stored)
	}
	return p
}

// lastWriter is higher than every writer.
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

// general returns the ballot that is promised for keys without a promise of their own.
func (p *Promises) general() coord.Ballot {
	if rest := p.rest.Load(); rest != 0 {
		return coord.Ballot{Timestamp: rest, Writer: lastWriter}
	}
	return coord.Ballot{}
}

// Report returns Call.LowWaterMark and Call.Undecided for a key. Held is the version that the
// replica holds, and mark the low-water mark of the key's range. A promise far ahead of the
// clock is left out of the low-water mark unless the range is, too: the other replicas may be
// a quorum without it.
func (p *Promises) Report(key *coord.Position, held *coord.Head, mark int64) (lowWaterMark, undecided int64) {
	// The mark contains the promises of the range's former replicas.
	promised, undecided := p.rest.Load(), max(mark, p.started)
	if p.size.Load() > 0 {
		p.mu.RLock()
		known := p.find(key)
		promised, undecided = known.ballot.Timestamp, max(undecided, known.undecided, p.undecided[coord.RangeOf(key.Token)])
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

// find returns the promise for a key. mu is held.
func (p *Promises) find(key *coord.Position) promise {
	if known, ok := p.recent[*key]; ok {
		return known
	}
	if known, ok := p.older[*key]; ok {
		return known
	}
	return promise{ballot: p.general()}
}

// Prepare promises to reject every lower ballot for a key, or returns an error that
// wraps ErrReplicaRejected. Held is the version that the replica holds, and mark its
// low-water mark for the key. A ballot far ahead of the clock needs IntentPropose, unless it is just
// above these. Other ballots, even of the same writer, are rejected as busy for the
// time of hold: a proposal that is preempted may end in doubt. Now is the replica's own clock.
// Repeats is Call.Repeats.
func (p *Promises) Prepare(key *coord.Position, b coord.Ballot, intent coord.Intent, repeats bool, held *coord.Head, mark int64, now, hold time.Duration) (Cover, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := p.find(key)
	above := max(known.ballot.Timestamp, mark, held.Timestamp)
	if mutant.Planted == mutant.BallotBelowLowWaterMark {
		above = max(known.ballot.Timestamp, held.Timestamp)
	}
	order := b.Compare(known.ballot)
	switch {
	case known.busyUntil > now && order != 0:
		return Cover{}, &coord.PreemptedError{Above: above, Busy: true}
	case order < 0 && mutant.Planted != mutant.AnyBallot,
		b.Timestamp <= mark && mutant.Planted != mutant.BallotBelowLowWaterMark,
		b.Compare(held.Ballot()) <= 0 && mutant.Planted != mutant.BallotBelowHeld:
		return Cover{}, &coord.PreemptedError{Above: above}
	}
	if intent != coord.IntentPropose {
		if err := checkAhead(b.Timestamp, above, p.wall(), p.maxOffset); err != nil {
			return Cover{}, err
		}
	}
	made := promise{ballot: b, busyUntil: now + hold, undecided: known.undecided, before: known.undecided, superseded: known.superseded}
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

// Accept records that Admit has let a version pass. A conditional version promises its ballot
// if it is stored. If not, a plain write has overtaken it, and others need not wait any more.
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
	if h.Ballot().Compare(known.ballot) < 0 { // a repair
		return Cover{}
	}
	// Reads do not see the version until it is synced, so its ballot stays undecided for them.
	return p.keep(key, promise{ballot: h.Ballot(), undecided: known.undecided, before: known.undecided, superseded: true}, now)
}

// Release lets others prepare a key, because nothing will be proposed under a ballot.
func (p *Promises) Release(key *coord.Position, b coord.Ballot) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.amend(key, b, func(known *promise) { known.busyUntil, known.undecided = 0, known.before })
}

// amend changes the promise for a key if that has a certain ballot. mu is held.
func (p *Promises) amend(key *coord.Position, b coord.Ballot, change func(*promise)) {
	for _, m := range []map[coord.Position]promise{p.recent, p.older} {
		if known, ok := m[*key]; ok && known.ballot == b {
			change(&known)
			m[*key] = known
		}
	}
}

// keep records a promise. mu is held.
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

// Stored returns the number that the replica has stored.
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

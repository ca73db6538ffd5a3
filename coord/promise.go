package coord

import (
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord/mutant"
)

// PreemptedError is how a replica rejects a ballot that is too low. It wraps
// ErrReplicaRejected.
type PreemptedError struct {
	// Above is the timestamp that the next ballot must exceed.
	Above int64
	// Busy means that another operation is about to propose a version. The
	// rejection then says nothing about the ballot.
	Busy bool
}

func (e *PreemptedError) Error() string {
	if e.Busy {
		return fmt.Sprintf("%v: another operation is changing the key", ErrReplicaRejected)
	}
	return fmt.Sprintf("%v: a later operation has changed the key or is about to", ErrReplicaRejected)
}

// Unwrap returns ErrReplicaRejected.
func (e *PreemptedError) Unwrap() error { return ErrReplicaRejected }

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
// The methods are safe for concurrent use.
type Promises struct {
	wall      func() time.Time
	maxOffset time.Duration

	// rest is the highest timestamp that was promised for a key without a promise
	// of its own: before the start, or long ago.
	rest atomic.Int64
	size atomic.Int64

	mu            sync.RWMutex
	stored        int64
	recent, older map[Position]promise
	turned        time.Duration
}

type promise struct {
	ballot    Ballot
	busyUntil time.Duration
	marked    bool // the low-water mark of its range covers it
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
	p := &Promises{wall: wall, maxOffset: maxOffset, stored: stored, recent: map[Position]promise{}}
	if mutant.Planted != mutant.PromiseInMemory {
		p.rest.Store(stored)
	}
	return p
}

// lastWriter is higher than every writer.
var lastWriter = Writer{"\xff", math.MaxUint64}

// Of returns the ballot that is promised for a key.
func (p *Promises) Of(key *Position) Ballot {
	if p.size.Load() > 0 {
		p.mu.RLock()
		defer p.mu.RUnlock()
		return p.find(key).ballot
	}
	return p.general()
}

// general returns the ballot that is promised for keys without a promise of their own.
func (p *Promises) general() Ballot {
	if rest := p.rest.Load(); rest != 0 {
		return Ballot{rest, lastWriter}
	}
	return Ballot{}
}

// LowWaterMark returns Call.LowWaterMark for a key whose range has a low-water mark. A
// promise far ahead of the clock is left out unless the range is, too: the other replicas
// may be a quorum without it.
func (p *Promises) LowWaterMark(key *Position, mark int64) int64 {
	if promised := p.Of(key).Timestamp; promised > mark && (!p.farAhead(promised) || p.farAhead(mark)) {
		return promised
	}
	return mark
}

func (p *Promises) farAhead(timestamp int64) bool {
	return timestamp > p.wall().Add(p.maxOffset).UnixNano()
}

// find returns the promise for a key. mu is held.
func (p *Promises) find(key *Position) promise {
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
func (p *Promises) Prepare(key *Position, b Ballot, intent Intent, held *Head, mark int64, now, hold time.Duration) (Cover, error) {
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
		return Cover{}, &PreemptedError{Above: above, Busy: true}
	case order < 0 && mutant.Planted != mutant.AnyBallot,
		b.Timestamp <= mark && mutant.Planted != mutant.BallotBelowLowWaterMark,
		b.Compare(held.Ballot()) <= 0 && mutant.Planted != mutant.BallotBelowHeld:
		return Cover{}, &PreemptedError{Above: above}
	}
	if intent != IntentPropose {
		if err := checkAhead(b.Timestamp, above, p.wall(), p.maxOffset); err != nil {
			return Cover{}, err
		}
	}
	return p.keep(key, promise{ballot: b, busyUntil: now + hold}, now), nil
}

// Accept records that Admit has let a version pass. A conditional version promises its ballot
// if it is stored. If not, a plain write has overtaken it, and others need not wait any more.
func (p *Promises) Accept(key *Position, h *Head, stored bool, now time.Duration) Cover {
	if !h.conditional() {
		return Cover{}
	}
	if !stored {
		p.Release(key, h.Ballot())
		return Cover{}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if h.Ballot().Compare(p.find(key).ballot) < 0 { // a repair
		return Cover{}
	}
	return p.keep(key, promise{ballot: h.Ballot()}, now)
}

// Release lets others prepare a key, because nothing will be stored under a ballot.
func (p *Promises) Release(key *Position, b Ballot) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range []map[Position]promise{p.recent, p.older} {
		if known, ok := m[*key]; ok && known.ballot == b {
			known.busyUntil = 0
			m[*key] = known
		}
	}
}

// keep records a promise. mu is held.
func (p *Promises) keep(key *Position, made promise, now time.Duration) (cover Cover) {
	switch timestamp := made.ballot.Timestamp; {
	case p.farAhead(timestamp):
		made.marked, cover.LowWaterMark = true, timestamp
	case timestamp > p.stored:
		p.stored = timestamp + int64(promiseLead)
		cover.Stored = p.stored
	}
	if now-p.turned > promiseMemory || len(p.recent) >= maxPromises {
		for _, old := range p.older {
			if !old.marked {
				p.rest.Store(max(p.rest.Load(), old.ballot.Timestamp))
			}
		}
		p.older, p.recent, p.turned = p.recent, map[Position]promise{}, now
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
		ErrReplicaRejected, time.Unix(0, timestamp).Sub(wall).Round(time.Millisecond), maxOffset)
}

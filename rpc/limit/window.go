package limit

import (
	"sync"
	"sync/atomic"
	"time"
)

// Operations may queue, but must end in time. The limit on operations in flight adapts like CoDel (Nichols and
// Jacobson, "Controlling Queue Delay", 2012): if even the quickest operation of an interval uses too much of its
// timeout, the queue is persistent, and the limit shrinks.
const (
	// interval is the time between two adjustments of the limit on operations in flight.
	interval = 100 * time.Millisecond
	// Durations are measured as shares of an operation's timeout, and the constant whole is the full timeout.
	// The limit on operations in flight shrinks if even the quickest operation uses a larger share than
	// the constant most.
	whole = 1 << 10
	most  = whole / 4
	// minAllowed is how many operations may always be in flight.
	minAllowed = 256
	// minSample is how many operations must end in an interval before the limit on operations in flight is adjusted.
	minSample = 8
)

// window limits how many operations may be in flight.
type window struct {
	max     int64
	allowed atomic.Int64
	ends    atomic.Int64 // ends is when the limit on operations in flight is next adjusted.

	// The following counters cover the time since the last adjustment of the limit.
	least atomic.Int64 // least is the smallest share of the timeout that an operation has used.
	done  atomic.Int64 // done counts the operations that ended in time.
	late  atomic.Int64 // late counts the operations that reached the deadline.
	peak  atomic.Int64 // peak is the highest number of operations in flight.

	mu sync.Mutex // mu is held while the limit on operations in flight is adjusted.
}

func (w *window) open(max int64) {
	w.max = max
	w.allowed.Store(max)
	w.least.Store(whole)
}

// note records an ended operation: the share of the timeout that was used, and the number of operations in flight.
func (w *window) note(used, inFlight, now int64) {
	if used < whole {
		w.done.Add(1)
	} else {
		w.late.Add(1)
	}
	if used < w.least.Load() {
		w.least.Store(used) // The minimum is not updated atomically, because a slightly wrong minimum is harmless.
	}
	if inFlight > w.peak.Load() {
		w.peak.Store(inFlight)
	}
	if ends := w.ends.Load(); now >= ends && w.mu.TryLock() {
		if w.ends.CompareAndSwap(ends, now+int64(interval)) {
			w.adjust()
		}
		w.mu.Unlock()
	}
}

// adjust ends an interval, and sets how many operations may be in flight in the next interval.
func (w *window) adjust() {
	done := w.done.Swap(0)
	late := w.late.Swap(0)
	peak := w.peak.Swap(0)
	least := w.least.Swap(whole)
	if done < minSample {
		if late < minSample {
			return
		}
		least = whole // Most operations timed out, so assume the worst delay, whatever the few in time have used.
	}
	allowed := w.allowed.Load()
	switch {
	case least > most:
		// Even the quickest operation was slow, so shrink the limit on operations in flight below the actual number, in
		// proportion to the delay, and by at least an eighth.
		now := min(allowed, peak)
		allowed = max(min(now*most/least, now*7/8), minAllowed)
	case peak >= allowed*3/4:
		allowed += max(allowed/16, 4)
	default:
		allowed += max(allowed/64, 1)
	}
	w.allowed.Store(min(allowed, w.max))
}

// An eighth (1/keptBack) of the limit on operations in flight is kept for tenants that use less than an equal share.
const keptBack = 8

// checkLoad rejects an operation that would overload the coordinator.
// Near the limit, the busiest tenants are rejected first.
func (l *Limiter) checkLoad(t *tenant, bytes int64) error {
	allowed := l.window.allowed.Load()
	inFlight := l.inFlight.Load()
	// At the limit on operations in flight, only tenants far below an equal share pass, up to MaxInFlight. Those must
	// pass, because one tenant's running operations may exceed a limit that has shrunk for a long time.
	if inFlight >= allowed &&
		(inFlight >= int64(l.opts.MaxInFlight) || t.inFlight.Load() >= allowed/(l.busy.Load()+1)/keptBack) {
		return errTooMuch
	}
	if inFlight >= allowed-max(allowed/keptBack, 1) {
		if share := allowed / max(l.busy.Load(), 1); t.inFlight.Load() >= max(share-share/keptBack, 1) {
			return errTooMuch
		}
	}
	if bytes == 0 && (Account{l, t}).wastesReads() {
		return errTooLarge
	}
	// A single value of any size is accepted.
	// Beyond the first value, a tenant must leave memory free for other tenants.
	if held := l.bytes.Load(); bytes > 0 && held > 0 && !fits(t.writing.Load(), bytes, l.opts.MaxBytes/2-held) {
		return errTooLarge
	}
	return nil
}

// All overload rejections share these immutable errors, because an overloaded coordinator has no time to build errors.
var (
	errTooMuch  = reject(ErrOverloaded, defaultRetry, "too many operations are in flight")
	errTooLarge = reject(ErrOverloaded, defaultRetry, "too many bytes of values are in flight")
)

package limit

import (
	"sync"
	"sync/atomic"
	"time"
)

// Operations may queue as long as they end in time. The window finds how many may
// be in flight in the way in which CoDel finds how long a queue may be (Nichols and
// Jacobson, "Controlling Queue Delay", 2012): if every operation of an interval uses
// too much of its time, there is a standing queue, and fewer operations are accepted.
const (
	// interval is the time between two adjustments.
	interval = 100 * time.Millisecond
	// whole stands for the whole timeout of an operation, and most is how much of
	// it the quickest operations may use.
	whole = 1 << 10
	most  = whole / 4
	// minAllowed is how many operations may always be in flight.
	minAllowed = 256
	// minSample is how many operations an interval needs for a decision.
	minSample = 8
)

// window limits how many operations may be in flight.
type window struct {
	max     int64
	allowed atomic.Int64
	ends    atomic.Int64 // the end of the interval, in nanoseconds

	// Of the current interval.
	least atomic.Int64 // of its time that an operation has used
	done  atomic.Int64 // operations that ended in time
	late  atomic.Int64 // operations that reached their deadline
	peak  atomic.Int64 // maximum number in flight

	mu sync.Mutex // held during an adjustment
}

func (w *window) open(max int64) {
	w.max = max
	w.allowed.Store(max)
	w.least.Store(whole)
}

// note records an operation that has ended, how much of its time it has used, and how
// many were in flight then.
func (w *window) note(used, inFlight, now int64) {
	if used < whole {
		w.done.Add(1)
	} else {
		w.late.Add(1)
	}
	if used < w.least.Load() {
		w.least.Store(used) // a concurrent note may replace it, which does not matter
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

// adjust ends an interval and sets how many operations may be in flight in the next.
func (w *window) adjust() {
	done, late, peak, least := w.done.Swap(0), w.late.Swap(0), w.peak.Swap(0), w.least.Swap(whole)
	if done < minSample {
		if late < minSample {
			return
		}
		least = whole // a few operations with much more time do not hide the queue
	}
	allowed := w.allowed.Load()
	switch {
	case least > most:
		// Reduce the actual number in flight in proportion to the delay, but by at
		// least an eighth.
		now := min(allowed, peak)
		allowed = max(min(now*most/least, now*7/8), minAllowed)
	case peak >= allowed*3/4:
		allowed += max(allowed/16, 4)
	default:
		allowed += max(allowed/64, 1)
	}
	w.allowed.Store(min(allowed, w.max))
}

// reserve is the share of the window that is reserved for tenants with less than
// their equal share in flight: one eighth.
const reserve = 8

// checkLoad rejects an operation that would be too much. The busiest tenants are
// rejected first: near the limit, a tenant with more than an equal share in flight
// must wait.
func (l *Limiter) checkLoad(t *tenant, bytes int64) error {
	allowed := l.window.allowed.Load()
	inFlight := l.inFlight.Load()
	// After the window has shrunk, one tenant's operations may fill it for a long time. Tenants
	// with far less than an equal share do not wait for that.
	if inFlight >= allowed && (inFlight >= int64(l.opts.MaxInFlight) || t.inFlight.Load() >= allowed/(l.busy.Load()+1)/reserve) {
		return errTooMuch
	}
	if inFlight >= allowed-max(allowed/reserve, 1) {
		if share := allowed / max(l.busy.Load(), 1); t.inFlight.Load() >= max(share-share/reserve, 1) {
			return errTooMuch
		}
	}
	if bytes == 0 && (Account{l, t}).wastesReads() {
		return errTooLarge
	}
	// A single value is always accepted, however large it is. A tenant leaves room for others, as in an Account.
	if held := l.bytes.Load(); bytes > 0 && held > 0 && !fits(t.writing.Load(), bytes, l.opts.MaxBytes/2-held) {
		return errTooLarge
	}
	return nil
}

// These are used for every rejected operation, because an overloaded coordinator has
// no time to build errors. They must not be modified.
var (
	errTooMuch  = &Rejection{ErrOverloaded, ErrOverloaded.Error() + ": too many operations are in flight", defaultRetry}
	errTooLarge = &Rejection{ErrOverloaded, ErrOverloaded.Error() + ": too many bytes of values are in flight", defaultRetry}
)

package expiry

import (
	"math"
	"sync"
	"time"
)

const (
	// reportLag keeps reports behind the coordinators' clocks, so that small steps of a clock make no report early.
	reportLag = 250 * time.Millisecond
	// clockMemory is how long a Reporter follows the clock of a coordinator that has stopped asking for changes.
	clockMemory = 15 * time.Second
)

// Reporter decides which entries of the index are due for the change log. Reporter is safe for concurrent use.
//
// A coordinator ignores the report of a value that is live by the coordinator's clock. So a Reporter follows the
// slowest clock among the coordinators that ask for changes, and repeats the reports that came too early for a
// coordinator. The zero Reporter begins with the first entry, so a restart repeats reports, but omits none.
type Reporter struct {
	mu      sync.Mutex
	next    Position      // next is the first entry that has not been reported.
	lowest  int64         // lowest is the lowest clock reading that was heard since the last call of Due.
	offset  time.Duration // offset is how far the slowest coordinator's clock is ahead of the node's wall clock.
	heardAt time.Time
}

// Hear takes a coordinator's clock reading, which arrived when the node's clock showed wall.
func (r *Reporter) Hear(reading, wall time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lowest = min(r.lowest, After(reading.Add(-reportLag)).At)
	offset := reading.Sub(wall)
	if offset < r.offset || time.Since(r.heardAt) > clockMemory {
		r.offset = offset
	}
	if offset-r.offset < reportLag {
		r.heardAt = time.Now()
	}
}

// Due returns the range of entries to report when the node's clock shows wall. The range may be empty or inverted.
func (r *Reporter) Due(wall time.Time) (from, to Position) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lowest < r.next.At {
		r.next = Position{At: r.lowest}
	}
	r.lowest = math.MaxInt64
	return r.next, After(wall.Add(r.offset - reportLag))
}

// Advance notes that the entries from the start of the last range of Due up to a position have been reported.
func (r *Reporter) Advance(to Position) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.next = to
}

// Passed reports whether the ranges of Due have moved beyond an entry.
func (r *Reporter) Passed(entry Position) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return entry.Compare(r.next) < 0
}

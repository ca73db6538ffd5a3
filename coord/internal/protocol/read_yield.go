package protocol

import (
	"cmp"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// A stored expiry voids the readings of its key, as a write does. Where values expire one after another, and others
// read them, no reading would ever be final. So a read that must store an expiry yields to a claim, as a write does.

// maxYield limits the wait of one read. It then goes ahead, so that no claim makes it fail.
const maxYield = time.Second

// yield is a read's wait for older requests that have claimed its key.
type yield struct {
	since   coord.Since
	refused bool
	ends    Instant // ends is 0 before the first pause.
}

// mustYield reports whether the read should pause. It cannot begin again while a response is outstanding.
func (r *Read) mustYield(now Instant) bool {
	y := &r.yield
	hasTime := y.ends == 0 || now < y.ends
	return !y.refused && hasTime && r.inFlight == 0 && r.oldestPriority.HoldsBack(y.since)
}

// beginYield pauses the read. It keeps the time of its first wait, so that later claims cannot starve it.
func (r *Read) beginYield(now Instant) {
	y := &r.yield
	y.since = cmp.Or(y.since, coord.NewSince(r.hlc.wall()))
	y.ends = cmp.Or(y.ends, now.Add(min(maxYield, time.Duration(r.deadline-now)/2)))
	r.stage = readYielding
	r.resumeAt = min(now.Add(max(r.hedgeAfter, pollMin)), y.ends)
}

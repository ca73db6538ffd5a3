package protocol

import "time"

// Instant is a time on the engine's monotonic clock, in nanoseconds since the engine's start.
type Instant int64

// Add returns the instant d after t.
func (t Instant) Add(d time.Duration) Instant { return t + Instant(d) }

// Never is later than every instant.
const Never = Instant(1<<63 - 1)

package cluster

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// NewThrottle limits background work to a number of bytes per second. It
// allows a burst of one second's worth, up to the maximum size of a value.
func NewThrottle(bytesPerSecond int64) *rate.Limiter {
	return rate.NewLimiter(rate.Limit(bytesPerSecond), int(min(bytesPerSecond, coord.MaxValueBytes)))
}

// Spend waits until the throttle has room for bytes that were just moved.
func Spend(ctx context.Context, throttle *rate.Limiter, bytes int64) error {
	for bytes > 0 {
		n := min(bytes, int64(throttle.Burst()))
		if err := throttle.WaitN(ctx, int(n)); err != nil {
			return err
		}
		bytes -= n
	}
	return ctx.Err()
}

const (
	// busyOperations is the number of operations in flight from which clients probably wait for each other.
	busyOperations = 8
	// Bulk work then rests yieldFactor times as long as it has worked, but at most maxYield.
	yieldFactor = 2
	maxYield    = 200 * time.Millisecond
)

// Yield lets the clients of this coordinator catch up after a piece of bulk work that began at an
// instant. It reports whether they were busy. Otherwise it returns at once.
func (c *Cluster) Yield(ctx context.Context, began protocol.Instant) (busy bool) {
	if c.active.Load() < busyOperations {
		return false
	}
	select {
	case <-ctx.Done():
	case <-time.After(min(yieldFactor*time.Duration(c.Now()-began), maxYield)):
	}
	return true
}

// LatencyLimit returns how long a window of calls may take at a node that is not
// overloaded.
func (c *Cluster) LatencyLimit(node string) time.Duration {
	if p := c.view.Load().Peers[node]; p != nil {
		return max(8*time.Duration(p.Mean.Load()), 50*time.Millisecond)
	}
	return 50 * time.Millisecond
}

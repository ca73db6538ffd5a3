package cluster

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/coord"
)

// NewThrottle returns a limiter of bytes per second for background work. The burst is one second's worth,
// but at most the maximum size of a value.
func NewThrottle(bytesPerSecond int64) *rate.Limiter {
	return rate.NewLimiter(rate.Limit(bytesPerSecond), int(min(bytesPerSecond, coord.MaxValueBytes)))
}

// Spend charges the throttle for the given number of bytes, which were just moved, and waits as the rate requires.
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

// LatencyLimit returns how long a batch of concurrent calls may take before the node counts as overloaded.
func (c *Cluster) LatencyLimit(node string) time.Duration {
	if p := c.View().Peers[node]; p != nil {
		return max(8*time.Duration(p.Mean.Load()), 50*time.Millisecond)
	}
	return 50 * time.Millisecond
}

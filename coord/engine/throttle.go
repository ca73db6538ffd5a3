package engine

import (
	"context"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/coord"
)

// newThrottle limits background work to a number of bytes per second. It
// allows a burst of one second's worth, up to the greatest size of a value.
func newThrottle(bytesPerSecond int64) *rate.Limiter {
	return rate.NewLimiter(rate.Limit(bytesPerSecond), int(min(bytesPerSecond, coord.MaxValueBytes)))
}

// spend waits until the throttle has room for bytes that were just moved.
func spend(ctx context.Context, throttle *rate.Limiter, bytes int64) error {
	for bytes > 0 {
		n := min(bytes, int64(throttle.Burst()))
		if err := throttle.WaitN(ctx, int(n)); err != nil {
			return err
		}
		bytes -= n
	}
	return ctx.Err()
}

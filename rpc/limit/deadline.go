package limit

import (
	"context"
	"time"
)

// Earlier returns the earlier of deadline and the deadline of ctx.
func Earlier(ctx context.Context, deadline time.Time) time.Time {
	if d, ok := ctx.Deadline(); ok && d.Before(deadline) {
		return d
	}
	return deadline
}

// Within returns the deadline of work that begins now, and may take the timeout unless ctx ends earlier.
func Within(ctx context.Context, timeout time.Duration) time.Time {
	return Earlier(ctx, time.Now().Add(timeout))
}

package cluster

import (
	"context"
	"fmt"

	"github.com/pairdb/coordinator/coord"
)

// AbandonError returns the error for a caller whose context or deadline ended
// first.
func AbandonError(ctx context.Context) error {
	cause := context.Cause(ctx)
	if cause == nil {
		cause = context.DeadlineExceeded
	}
	return fmt.Errorf("%w: %w", coord.ErrDeadlineExceeded, cause)
}

// Begin counts a new operation, or returns ErrShuttingDown.
func (c *Cluster) Begin() error {
	c.active.Add(1)
	if c.closing.Load() {
		c.End()
		return coord.ErrShuttingDown
	}
	return nil
}

// End ends an operation that Begin or Extend has counted.
func (c *Cluster) End() {
	if c.active.Add(-1) == 0 && c.closing.Load() {
		select {
		case c.idle <- struct{}{}:
		default:
		}
	}
}

// Extend counts work that continues an operation in flight, even during a shutdown.
func (c *Cluster) Extend() { c.active.Add(1) }

// Draining reports whether Drain was called.
func (c *Cluster) Draining() bool { return c.closing.Load() }

// Drain rejects new operations, and waits until those in flight have ended or ctx ends.
func (c *Cluster) Drain(ctx context.Context) error {
	c.closing.Store(true)
	for c.active.Load() > 0 {
		select {
		case <-c.idle:
		case <-ctx.Done():
			return fmt.Errorf("%d operations were still in progress: %w", c.active.Load(), ctx.Err())
		}
	}
	return nil
}

package cluster

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

// AbandonError returns the error for a caller whose context or deadline ended before the operation.
func AbandonError(ctx context.Context) error {
	return fmt.Errorf("%w: %w", coord.ErrDeadlineExceeded, cmp.Or(context.Cause(ctx), context.DeadlineExceeded))
}

// InFlight counts the operations in progress, so that a shutdown can wait and bulk work can yield.
// It is safe for concurrent use.
type InFlight struct {
	active  atomic.Int64
	closing atomic.Bool
	idle    chan struct{} // idle wakes Drain, and has capacity 1.
}

// Begin counts a new operation, or returns ErrShuttingDown.
func (f *InFlight) Begin() error {
	f.active.Add(1)
	if f.closing.Load() {
		f.End()
		return coord.ErrShuttingDown
	}
	return nil
}

// End ends an operation that Begin or Extend has counted.
func (f *InFlight) End() {
	if f.active.Add(-1) == 0 && f.closing.Load() {
		select {
		case f.idle <- struct{}{}:
		default:
		}
	}
}

// Extend counts work that continues an operation in flight, even during a shutdown.
func (f *InFlight) Extend() { f.active.Add(1) }

// Draining reports whether Drain was called.
func (f *InFlight) Draining() bool { return f.closing.Load() }

// Drain rejects new operations, and waits until the operations in flight have ended or ctx ends.
func (f *InFlight) Drain(ctx context.Context) error {
	f.closing.Store(true)
	for f.active.Load() > 0 {
		select {
		case <-f.idle:
		case <-ctx.Done():
			return fmt.Errorf("%d operations were still in progress: %w", f.active.Load(), ctx.Err())
		}
	}
	return nil
}

const (
	// Clients count as busy while at least busyOperations operations are in flight.
	busyOperations = 8
	// While many client operations run, bulk work pauses for yieldFactor times the time worked, at most for maxYield.
	yieldFactor = 2
	maxYield    = 200 * time.Millisecond
)

// Yield pauses bulk work, in proportion to the time worked, if the clients of this coordinator are busy.
// Yield reports whether the clients were busy.
func (f *InFlight) Yield(ctx context.Context, worked time.Duration) (busy bool) {
	if f.active.Load() < busyOperations {
		return false
	}
	backoff.Sleep(ctx, min(yieldFactor*worked, maxYield))
	return true
}

// Count returns the number of operations in progress.
func (f *InFlight) Count() int { return int(f.active.Load()) }

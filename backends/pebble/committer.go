package pebble

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/latency"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

const maxBatchCalls = 4 << 10

// committer is the only goroutine that writes to the database. It takes the calls from the write queue in order.
// Consecutive writes share one commit (see batch). A task has the critical section to itself.
type committer struct {
	queue     *queue
	maxBytes  int64 // maxBytes limits the total size of the calls in one batch, unless a single call is larger.
	section   *criticalSection
	batch     *batch
	epoch     *epochState
	secondary *secondaryIndexes
}

// run serves the queue until it is closed. It must not recover from a panic: what the node has in memory may then
// differ from the disk, and later commits would rest on it. A restart loads everything from the disk.
func (c *committer) run() {
	var calls []*coord.Call
	for {
		calls = c.queue.take(calls[:0], maxBatchCalls, c.maxBytes)
		if len(calls) == 0 {
			return // The queue is closed.
		}

		for rest := calls; len(rest) > 0; {
			c.section.stall.progress()
			rest = c.step(rest)
		}
		c.section.stall.idle()
		clear(calls)
	}
}

// step processes a prefix of the queued calls, and returns the remaining calls.
func (c *committer) step(calls []*coord.Call) []*coord.Call {
	// A task or a new epoch ends the batch. Whoever sent it relies on all earlier writes being committed.
	end := slices.IndexFunc(calls, func(call *coord.Call) bool {
		return call.Kind == callTask || c.epoch.behind(call.Epoch)
	})
	if end < 0 {
		end = len(calls)
	}
	if end > 0 {
		end = c.secondary.fitting(calls[:end])
		c.batch.commit(c.section, calls[:end])
		return calls[end:]
	}

	// A new epoch is stored before its first call runs. Otherwise a restart would admit older epochs again.
	call := calls[0]
	if c.epoch.behind(call.Epoch) {
		err := c.section.commit(fence, func(w *writer) error { return c.epoch.adopt(w, call.Epoch) })
		if err != nil {
			call.Finish(err)
			return calls[1:]
		}
	}
	if call.Kind != callTask {
		return calls // The call now has the node's epoch, and begins the next batch.
	}

	// A task runs even with a stale epoch, and its caller is told afterwards. One that must not run checks for itself.
	err := call.Caller.(*task).do(c.section)
	if err == nil {
		err = c.epoch.check(call.Epoch)
	}
	call.Finish(err)
	return calls[1:]
}

// callTask is the kind of a pseudo call that carries a function (a *task in the field Caller) through the write queue.
const callTask = ^coord.CallKind(0)

// task is a function that the committer runs between two batches of writes.
type task struct {
	do   func(*criticalSection) error
	done chan error // done receives the task's result, and is buffered so that the sender never waits.
}

// Done implements coord.Caller.
func (t *task) Done(c *coord.Call) { t.done <- c.Err }

// tasks is how other goroutines run code in the committer's critical section. It is safe for concurrent use.
type tasks struct{ queue *queue }

// run calls a function in the critical section, for a coordinator's call. The node first adopts the given epoch if that
// is higher than its own. A lower epoch, except 0, makes the result an error. If ctx ends first, the function may
// still run later.
func (q tasks) run(ctx context.Context, epoch uint64, do func(*criticalSection) error) error {
	select {
	case err := <-q.start(ctx, epoch, do):
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, ctx.Err())
	}
}

// start is like run, but returns at once. The channel receives the result, and need not be read.
func (q tasks) start(ctx context.Context, epoch uint64, do func(*criticalSection) error) <-chan error {
	t := &task{do, make(chan error, 1)}
	call := &coord.Call{Kind: callTask, Epoch: epoch, Caller: t}
	call.Deadline, _ = ctx.Deadline()
	q.queue.submit(call)
	return t.done
}

// await calls a function in the critical section, for a background job. It never returns while the function may still
// run. Until ctx ends, it waits for room in the queue, because a burst of writes must not undo hours of work.
func (q tasks) await(ctx context.Context, do func(*criticalSection) error) error {
	const retryEvery = 10 * time.Millisecond
	for {
		err := <-q.start(context.Background(), 0, do)
		if !errors.Is(err, errQueueFull) || !backoff.Sleep(ctx, retryEvery) {
			return err
		}
	}
}

// commit is like await, for a function that makes one commit.
func (q tasks) commit(ctx context.Context, kind commitKind, fill func(*writer) error) error {
	return q.await(ctx, func(cs *criticalSection) error { return cs.commit(kind, fill) })
}

// stalledAfter is how long a commit may take before the disk counts as frozen.
const stalledAfter = 5 * time.Second

// stallDetector tells other goroutines when the committer waits for a frozen disk.
type stallDetector struct {
	commits *latency.Monitor
	opened  time.Time
	// lastProgress is when the current commit or lookup began, counted from the field opened. 0 means idle.
	lastProgress atomic.Int64
}

// progress restarts the timer. Lookups call progress too, because they can block as well.
func (s *stallDetector) progress() { s.lastProgress.Store(max(int64(time.Since(s.opened)), 1)) }

func (s *stallDetector) idle() { s.lastProgress.Store(0) }

// stalled returns how long the current commit or lookup has taken, or 0 if the time is below stalledAfter.
func (s *stallDetector) stalled() time.Duration {
	if began := s.lastProgress.Load(); began != 0 {
		if took := time.Since(s.opened) - time.Duration(began); took >= stalledAfter {
			return took
		}
	}

	// A disk on which every commit takes that long would otherwise seem to recover between any two commits.
	if took := s.commits.Last(); took >= stalledAfter && s.commits.Slow() > 0 {
		return took
	}
	return 0
}

package pebble

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// backlog holds the calls that a node has accepted and not finished yet.
type backlog struct {
	writes, reads *queue
	inFlight      []*inFlight   // inFlight has one element for the committer and for each reader.
	scans         chan struct{} // scans is the semaphore that limits concurrent scans.
}

// close finishes all waiting and future calls with an error. Calls in flight continue.
func (b *backlog) close(err error) {
	b.writes.close(err)
	b.reads.close(err)
}

// expire finishes the calls whose deadline has passed.
func (b *backlog) expire(now time.Time) {
	for _, call := range b.reads.expire(now, b.writes.expire(now, nil)) {
		call.Finish(errLate)
	}
	for _, f := range b.inFlight {
		f.finish(errOverdue, func(call *coord.Call) bool { return expired(call, now) })
	}
}

// callTask is the kind of an internal call whose Caller is a *task.
const callTask = ^coord.CallKind(0)

// task is a function that the committer runs between calls.
type task struct {
	do   func() error
	done chan error // done has capacity 1.
}

// Done implements coord.Caller.
func (t *task) Done(c *coord.Call) { t.done <- c.Err }

// post asks the committer to run a function, and does not wait. The function is dropped if the queue is full.
func (b *backlog) post(do func() error) {
	b.writes.submit(&coord.Call{Kind: callTask, Caller: &task{do, make(chan error, 1)}})
}

// run makes the committer run a function at an epoch, and waits for the result. Epoch 0 means any epoch.
func (b *backlog) run(ctx context.Context, epoch uint64, do func() error) error {
	t := &task{do, make(chan error, 1)}
	call := &coord.Call{Kind: callTask, Epoch: epoch, Caller: t}
	call.Deadline, _ = ctx.Deadline()
	b.writes.submit(call)
	select {
	case err := <-t.done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, ctx.Err())
	}
}

// inFlight holds the calls that a goroutine is working on, so that another goroutine can finish the calls
// while the disk hangs. Only the goroutine that takes a call first may finish the call.
type inFlight struct {
	mu    sync.Mutex
	calls []*coord.Call // A call that has been taken is nil.
}

func (f *inFlight) set(calls []*coord.Call) {
	f.mu.Lock()
	f.calls = calls
	f.mu.Unlock()
}

func (f *inFlight) take(i int) *coord.Call {
	f.mu.Lock()
	defer f.mu.Unlock()
	call := f.calls[i]
	f.calls[i] = nil
	return call
}

// finish takes the matching calls and finishes each with an error.
func (f *inFlight) finish(err error, match func(*coord.Call) bool) {
	f.mu.Lock()
	var taken []*coord.Call
	for i, call := range f.calls {
		if call != nil && match(call) {
			taken, f.calls[i] = append(taken, call), nil
		}
	}
	f.mu.Unlock()
	for _, call := range taken {
		call.Finish(err)
	}
}

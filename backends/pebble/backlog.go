package pebble

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/scanslots"
	"github.com/pairdb/coordinator/coord"
)

// backlog holds the calls that a node has accepted and not finished yet.
type backlog struct {
	writes, reads *queue
	inFlight      []*inFlight // inFlight has the calls in progress of the node's one writing goroutine and of each reader goroutine.
	scans         *scanslots.Slots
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

// callTask is the kind of a pseudo call that carries a function (a *task in the field Caller) through the write queue.
const callTask = ^coord.CallKind(0)

// task is a function that the node's only writing goroutine, the committer, runs between two batches of writes.
type task struct {
	do   func() error
	done chan error // done receives the task's result, and is buffered so that the sender never waits.
}

// Done implements coord.Caller.
func (t *task) Done(c *coord.Call) { t.done <- c.Err }

// post asks the node's writing goroutine to run a function, and does not wait. A full queue drops the function.
func (b *backlog) post(do func() error) { b.start(context.Background(), 0, do) }

// run makes the committer goroutine run a function, and waits for the result. The node first adopts the given epoch
// if higher than the node's. A lower epoch, except 0, makes the result an error.
func (b *backlog) run(ctx context.Context, epoch uint64, do func() error) error {
	select {
	case err := <-b.start(ctx, epoch, do):
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, ctx.Err())
	}
}

// start is like run, but returns at once. The channel receives the result.
func (b *backlog) start(ctx context.Context, epoch uint64, do func() error) <-chan error {
	t := &task{do, make(chan error, 1)}
	call := &coord.Call{Kind: callTask, Epoch: epoch, Caller: t}
	call.Deadline, _ = ctx.Deadline()
	b.writes.submit(call)
	return t.done
}

// barrier waits for the commits that are queued or in progress.
func (b *backlog) barrier() error {
	return <-b.start(context.Background(), 0, func() error { return nil })
}

// inFlight holds the calls that a goroutine is working on, so that another goroutine can finish the calls
// while the disk hangs. Only the goroutine that takes a call first may finish the call.
type inFlight struct {
	mu    sync.Mutex
	calls []*coord.Call // An element becomes nil once a goroutine has taken that call to finish it.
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

// callOverhead is the memory of a waiting call without the strings and the value, in bytes.
const callOverhead = 512

func callBytes(c *coord.Call) int64 {
	return int64(callOverhead + len(c.Keyspace) + len(c.Key) + len(c.Version.Value))
}

// queue holds waiting calls in order of arrival, limited in number and bytes. The last call may exceed maxBytes.
// Calls with values up to coord.ShortValueBytes may use a quarter more, so that one large value does not block them.
type queue struct {
	maxCalls int
	maxBytes int64

	mu     sync.Mutex
	wake   sync.Cond // wake is signalled when a call arrives or the queue is closed.
	calls  []*coord.Call
	head   int // head is the index of the first call that has not been taken.
	bytes  int64
	short  int64 // short is the total size of the waiting calls whose values have at most coord.ShortValueBytes.
	closed error // closed is nil while the queue is open.
}

func newQueue(maxCalls int, maxBytes int64) *queue {
	q := &queue{maxCalls: maxCalls, maxBytes: maxBytes}
	q.wake.L = &q.mu
	return q
}

// push appends a call. A queue that is not full accepts a call of any size, so that large calls do not starve.
func (q *queue) push(c *coord.Call) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed != nil:
		return q.closed
	case len(q.calls)-q.head >= q.maxCalls, q.bytes >= q.maxBytes && (!isShort(c) || q.short >= q.maxBytes/4):
		return errQueueFull
	}
	q.calls = append(q.calls, c)
	q.count(c, 1)
	q.wake.Signal()
	return nil
}

// submit appends a call, or finishes the call with the error of push.
func (q *queue) submit(c *coord.Call) {
	if err := q.push(c); err != nil {
		c.Finish(err)
	}
}

func isShort(c *coord.Call) bool { return len(c.Version.Value) <= coord.ShortValueBytes }

// count adds a call's size to the queue's totals, or subtracts the size if sign is -1. The caller holds q.mu.
func (q *queue) count(c *coord.Call, sign int64) {
	q.bytes += sign * callBytes(c)
	if isShort(c) {
		q.short += sign * callBytes(c)
	}
}

// take waits for calls and moves the oldest calls to dst, up to maxCalls and maxBytes. The first call may exceed
// maxBytes. take moves nothing once the queue is closed.
func (q *queue) take(dst []*coord.Call, maxCalls int, maxBytes int64) []*coord.Call {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.calls) == q.head && q.closed == nil {
		q.wake.Wait()
	}
	for bytes := int64(0); len(dst) < maxCalls && q.head < len(q.calls); q.head++ {
		c := q.calls[q.head]
		if bytes += callBytes(c); len(dst) > 0 && bytes > maxBytes {
			break
		}
		q.count(c, -1)
		q.calls[q.head] = nil
		dst = append(dst, c)
	}
	if q.head > len(q.calls)/2 {
		q.calls, q.head = slices.Delete(q.calls, 0, q.head), 0
	}
	return dst
}

// expire moves the calls whose deadline has passed to dst.
func (q *queue) expire(now time.Time, dst []*coord.Call) []*coord.Call {
	q.mu.Lock()
	defer q.mu.Unlock()
	kept := q.calls[:q.head]
	for _, c := range q.calls[q.head:] {
		if expired(c, now) {
			q.count(c, -1)
			dst = append(dst, c)
		} else {
			kept = append(kept, c)
		}
	}
	clear(q.calls[len(kept):])
	q.calls = kept
	return dst
}

// close finishes all waiting and future calls with an error.
func (q *queue) close(err error) {
	q.mu.Lock()
	left := q.calls[q.head:]
	q.closed, q.calls, q.head, q.bytes, q.short = err, nil, 0, 0, 0
	q.wake.Broadcast()
	q.mu.Unlock()
	for _, call := range left {
		call.Finish(err)
	}
}

// length returns the number and the total size of the waiting calls.
func (q *queue) length() (calls int, bytes int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.calls) - q.head, q.bytes
}

func expired(c *coord.Call, now time.Time) bool {
	return !c.Deadline.IsZero() && now.After(c.Deadline)
}

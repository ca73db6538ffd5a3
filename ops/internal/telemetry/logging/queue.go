package logging

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// A job is refused if the queue would exceed its room, in bytes. So ordinary lines cannot crowd out the audit log.
const (
	ordinaryRoom = 4 << 20
	auditRoom    = 2 * ordinaryRoom
	// anyRoom is for the jobs whose number is limited in another way.
	anyRoom = math.MaxInt
)

const (
	// stallTimeout is how long an ending process waits for an output that takes nothing.
	stallTimeout = 5 * time.Second
	// flushTimeout is how long an ending process waits for an output that is only slow.
	flushTimeout = 15 * time.Second
)

var (
	errQueueFull = errors.New("too many lines are waiting")
	errAbandoned = errors.New("the output is stalled, and the process ends")
)

// job is one use of an output, which may block for ever.
type job struct {
	bytes int
	run   func() error
	// done is called once, on any goroutine, with the result of run or the reason why the job was given up.
	// It must not block.
	done func(error)
}

// queue runs the jobs of one output in order, on a goroutine that exists only while there are jobs. The zero value is
// ready, and is safe for concurrent use.
type queue struct {
	mu    sync.Mutex
	jobs  []*job // jobs begins with the running job, unless that was abandoned.
	bytes int
	idle  chan struct{} // idle is closed when the goroutine ends, and is nil without a goroutine.

	stalled atomic.Pointer[time.Timer] // stalled is the timer of the latest call of patiently.
}

// add queues a job, or fails it if the queue has no room. It never waits for the output.
func (q *queue) add(j *job, room int) {
	q.mu.Lock()
	if q.bytes+j.bytes > room {
		q.mu.Unlock()
		j.done(errQueueFull)
		return
	}
	defer q.mu.Unlock()

	q.jobs = append(q.jobs, j)
	q.bytes += j.bytes
	if q.idle == nil {
		q.idle = make(chan struct{})
		go q.work()
	}
}

func (q *queue) work() {
	for j := q.next(); j != nil; j = q.next() {
		err := j.run()
		q.noteProgress()
		if q.remove(j) {
			j.done(err)
		}
	}
}

// next returns the first job. If there is none, the queue becomes idle, and the goroutine must end.
func (q *queue) next() *job {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.jobs) > 0 {
		return q.jobs[0]
	}
	close(q.idle)
	q.idle = nil
	return nil
}

// remove takes a job that has run from the queue, and returns false if the job was abandoned meanwhile.
func (q *queue) remove(j *job) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.jobs) == 0 || q.jobs[0] != j {
		return false
	}
	q.jobs[0] = nil
	q.jobs = q.jobs[1:]
	q.bytes -= j.bytes
	return true
}

// flush waits until no job is left, or until the output has proved stalled or too slow.
func (q *queue) flush() {
	q.mu.Lock()
	idle := q.idle
	q.mu.Unlock()
	if idle == nil {
		return
	}
	q.patiently(func(ctx context.Context) {
		select {
		case <-idle:
		case <-ctx.Done():
		}
	})
}

// abandon fails all jobs, including the running one.
func (q *queue) abandon() {
	q.mu.Lock()
	jobs := q.jobs
	q.jobs = nil
	q.bytes = 0
	q.mu.Unlock()
	for _, j := range jobs {
		j.done(errAbandoned)
	}
}

// patiently calls wait with a context that ends after stallTimeout without progress, or after flushTimeout.
// Calls must not be concurrent.
func (q *queue) patiently(wait func(context.Context)) {
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)

	stalled := time.AfterFunc(stallTimeout, func() { giveUp(errAbandoned) })
	defer stalled.Stop()
	q.stalled.Store(stalled)
	defer q.stalled.Store(nil)
	wait(ctx)
}

// noteProgress records that the output has taken something.
func (q *queue) noteProgress() {
	if stalled := q.stalled.Load(); stalled != nil {
		stalled.Reset(stallTimeout)
	}
}

// result is the outcome of a job, for which any number of goroutines may wait.
type result struct {
	known chan struct{}
	err   error
}

func newResult() *result { return &result{known: make(chan struct{})} }

// set must be called at most once.
func (r *result) set(err error) {
	r.err = err
	close(r.known)
}

func (r *result) await(ctx context.Context) error {
	select {
	case <-r.known:
		return r.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

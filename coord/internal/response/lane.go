package response

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/coord/workers"
)

// maxWaiting bounds the memory of a lane whose store is slower than the requests.
const maxWaiting = 1 << 14

var errBusy = fmt.Errorf("%w: too many calls wait for the store", coord.ErrIdempotencyUnavailable)

// call is a lookup or a write of one entry.
type call struct {
	coord.ResponseEntry
	done func(found []byte, err error) // done must neither block nor panic.
}

// lane runs calls in batches. One batch is in flight, and the calls that arrive meanwhile form the next.
type lane struct {
	// exec returns a value for each call, or none at all.
	exec     func(context.Context, []call) ([][]byte, error)
	patience time.Duration // patience limits each call of exec.
	linger   time.Duration // linger is how long a batch waits for further calls.
	failed   func(error)   // failed gets the error of a batch before its calls do.

	workers workers.Pool
	running sync.WaitGroup // running counts the batches that have not ended.

	mu      sync.Mutex
	waiting []call
	busy    bool
	closed  bool
}

// add returns at once. The call may be done by then.
func (l *lane) add(c call) {
	if err := l.enqueue(c); err != nil {
		c.done(nil, err)
	}
}

func (l *lane) enqueue(c call) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.closed:
		return coord.ErrShuttingDown
	case len(l.waiting) == maxWaiting:
		return errBusy
	}
	l.waiting = append(l.waiting, c)
	l.startIfIdle()
	return nil
}

// startIfIdle starts the next batch, if there is one and it need not wait. The caller holds mu.
func (l *lane) startIfIdle() {
	if l.busy || len(l.waiting) == 0 {
		return
	}
	l.busy = true
	l.running.Add(1)
	l.workers.Go(l.run)
}

func (l *lane) run() {
	time.Sleep(l.linger)
	batch := l.take()

	// The store may be stuck where no context reaches, such as on a disk. So the calls end without waiting for it.
	ctx, cancel := context.WithTimeout(context.Background(), l.patience)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { l.giveUp(batch) })

	var values [][]byte
	err := panics.Guard(func() (err error) {
		values, err = l.exec(ctx, batch)
		return err
	})()
	inTime := stop()
	if inTime {
		l.end(batch, values, err)
	}
}

func (l *lane) take() []call {
	l.mu.Lock()
	defer l.mu.Unlock()
	batch := l.waiting
	l.waiting = nil
	return batch
}

// giveUp fails a batch that is overdue, and the calls behind it, which would wait as long again.
func (l *lane) giveUp(batch []call) {
	err := fmt.Errorf("%w: no response within %v", coord.ErrIdempotencyUnavailable, l.patience)
	l.end(append(l.take(), batch...), nil, err)
}

// end lets the next batch begin, and meanwhile passes on the results of this one.
func (l *lane) end(batch []call, values [][]byte, err error) {
	defer l.running.Done()
	if err != nil {
		l.failed(err)
		values = nil
	}

	l.mu.Lock()
	l.busy = false
	l.startIfIdle()
	l.mu.Unlock()

	for i := range batch {
		var found []byte
		if i < len(values) {
			found = values[i]
		}
		batch[i].done(found, err)
	}
}

// close refuses further calls, and waits until the others have ended.
func (l *lane) close() {
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	l.running.Wait()
	l.workers.Close()
}

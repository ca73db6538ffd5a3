package bulk

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/rpc/client"
)

const (
	// firstWindow is the initial and the minimum number of writes in flight.
	firstWindow = 64
	// A large write counts as one write in flight per bytesPerPlace of value,
	// up to a quarter of the maximum concurrency.
	bytesPerPlace = 16 << 10
)

// writer sends the writes of several goroutines through a congestion window, like TCP. Many small writes in
// flight share messages and syncs, but would starve under a tenant's rate limit. So the window grows while
// writes succeed, and halves when a write needs a retry. A writer is safe for concurrent use.
type writer struct {
	conn      *remote.Conn
	most      int
	succeeded atomic.Int64

	mu           sync.Mutex
	freed        sync.Cond
	window, used int
}

func newWriter(conn *remote.Conn, concurrency int) *writer {
	w := &writer{conn: conn, most: concurrency, window: min(firstWindow, concurrency)}
	w.freed.L = &w.mu
	return w
}

// write waits until the congestion window has room, and writes with retries. The wait need not watch ctx:
// when ctx ends, the writes in flight fail and free the window.
func (w *writer) write(ctx context.Context, request client.WriteRequest) error {
	places := max(min(len(request.Value)/bytesPerPlace, w.most/4), 1)
	w.mu.Lock()
	for w.used >= w.window {
		w.freed.Wait()
	}
	w.used += places
	w.mu.Unlock()

	attempts := 0
	succeeded := w.succeeded.Load()
	err := w.conn.Resume(ctx, client.Temporary, func() (progressed bool, err error) {
		attempts++
		if attempts == 2 {
			w.resize(0, func(window int) int { return window / 2 })
		}
		err = w.conn.Once(ctx, func(ctx context.Context) error {
			_, err := w.conn.Pipelined.Write(ctx, request)
			return err
		})
		// A rate-limited attempt does not count against the retry limit while other writes succeed.
		before := succeeded
		succeeded = w.succeeded.Load()
		return succeeded != before && errors.Is(err, client.ErrRateLimited), err
	})
	if err == nil || errors.Is(err, client.ErrConditionNotMet) {
		w.succeeded.Add(1)
	}
	w.resize(places, func(window int) int {
		if attempts == 1 {
			return window + 1
		}
		return window
	})
	return err
}

// resize frees as many places of the congestion window as the argument free says,
// and sets the window to change(window).
func (w *writer) resize(free int, change func(window int) int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.used = w.used - free
	w.window = min(max(change(w.window), firstWindow), w.most)
	for range min(w.window-w.used, free+1) {
		w.freed.Signal()
	}
}

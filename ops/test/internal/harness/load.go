package harness

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/rpc/client"
)

// Step is operation number n of a worker. An error other than ErrExcused fails the test and ends the worker.
// The steps of this package report a wrong result to the test themselves, so that nothing can excuse it.
type Step func(worker, n int) error

// ErrExcused is the result of a step whose failure the test allows.
var ErrExcused = errors.New("the failure is excused")

// Excusing returns a step that may fail with the errors that allowed accepts.
func (s Step) Excusing(allowed func(error) bool) Step {
	return func(worker, n int) error {
		err := s(worker, n)
		if err != nil && allowed(err) {
			return ErrExcused
		}
		return err
	}
}

// Load runs workers in the background, and remembers what the cluster has acknowledged to them.
// Only the test's goroutine may call Run, Await, Stop and Check. The other methods are safe for concurrent use.
type Load struct {
	History       *History     // History has the operations of Registers.
	Done, Excused atomic.Int64 // Done counts the steps that succeeded, and Excused those that were allowed to fail.

	t       *testing.T
	workers []*worker
	running sync.WaitGroup

	mu   sync.Mutex
	took []time.Duration
	keys map[string]numbered
	sums map[string]int64
}

type worker struct {
	done atomic.Int64
	stop context.CancelFunc
}

// NewLoad returns a load without workers.
func NewLoad(t *testing.T) *Load {
	l := &Load{t: t, History: NewHistory(), keys: map[string]numbered{}, sums: map[string]int64{}}
	t.Cleanup(l.Stop)
	return l
}

// Run adds workers, which are numbered from 0 across calls. Each takes the steps in turn, with random pauses of the
// given mean.
func (l *Load) Run(workers int, pause time.Duration, steps ...Step) {
	for range workers {
		ctx, stop := context.WithCancel(l.t.Context())
		id := len(l.workers)
		w := &worker{stop: stop}
		l.workers = append(l.workers, w)
		l.running.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				began := time.Now()
				switch err := steps[n%len(steps)](id, n); {
				case err == nil:
					l.succeeded(w, time.Since(began))
				case errors.Is(err, ErrExcused):
					l.Excused.Add(1)
				case l.t.Context().Err() == nil:
					l.t.Errorf("operation %d of worker %d failed after %v: %v", n, id, time.Since(began), err)
					return
				}
				Pause(ctx, pause/2+rand.N(pause+1))
			}
		})
	}
}

func (l *Load) succeeded(w *worker, took time.Duration) {
	w.done.Add(1)
	l.Done.Add(1)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.took = append(l.took, took)
}

// Await waits until so many more steps of each worker have succeeded. It ends a test that has failed.
func (l *Load) Await(each int64, within time.Duration) {
	l.t.Helper()
	var before []int64
	for _, w := range l.workers {
		before = append(before, w.done.Load())
	}
	Eventually(l.t, within, func() error {
		if l.t.Failed() {
			l.t.FailNow()
		}
		for i, w := range l.workers {
			if got := w.done.Load() - before[i]; got < each {
				return fmt.Errorf("worker %d has completed %d of %d operations", i, got, each)
			}
		}
		return nil
	})
}

// Lap returns a percentile of the latencies since the previous call.
func (l *Load) Lap(percentile int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	took := l.took
	l.took = nil
	if len(took) == 0 {
		return 0
	}
	slices.Sort(took)
	return took[(len(took)-1)*percentile/100]
}

// Stop lets the steps in flight finish, and removes all workers.
func (l *Load) Stop() {
	for _, w := range l.workers {
		w.stop()
	}
	l.running.Wait()
	l.workers = nil
}

// Check stops the workers. The client must find every acknowledged write and sum, and the history must be
// linearizable.
func (l *Load) Check(c *client.Client) {
	l.t.Helper()
	l.Stop()
	l.Each(l.Keys(), func(key string) error { return l.Read(c, key) })
	for key, want := range l.sums {
		if got, err := c.Get(l.t.Context(), key); err != nil || string(got) != fmt.Sprint(want) {
			l.t.Errorf("%s is %s (%v), want %d", key, got, err, want)
		}
	}
	if len(l.History.Operations) > 0 {
		l.History.Check(l.t)
	}
	l.t.Logf("%d operations, %d excused failures; the slowest took %v", l.Done.Load(), l.Excused.Load(), l.Lap(100))
}

// Each calls do for all keys, many at a time, and ends the test if a call fails. Calls that a busy cluster
// rejects as overload are repeated.
func (l *Load) Each(keys []string, do func(key string) error) {
	l.t.Helper()
	const width = 512
	var all sync.WaitGroup
	var failures atomic.Int64
	for first := range width {
		all.Go(func() {
			for i := first; i < len(keys); i += width {
				err := do(keys[i])
				for began := time.Now(); errors.Is(err, client.ErrOverloaded) && time.Since(began) < time.Minute; {
					time.Sleep(20 * time.Millisecond)
					err = do(keys[i])
				}
				if err != nil && failures.Add(1) < 10 {
					l.t.Errorf("%s: %v", keys[i], err)
				}
			}
		})
	}
	all.Wait()
	if n := failures.Load(); n > 0 {
		l.t.Fatalf("%d keys failed", n)
	}
}

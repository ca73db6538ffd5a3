package jobs

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/pairdb/coordinator/coord/backoff"
)

const (
	// UntilWoken is the rest of a job that has nothing left to do.
	UntilWoken = time.Duration(math.MaxInt64)
	// RetryAfter is the rest of a job that has failed without asking for one. The cause, such as a full disk, may pass.
	// It is also the least time between two warnings of a job.
	RetryAfter = 10 * time.Second
	// deafAfterFailure is how long a failed job ignores its signal, which the failure itself may have caused.
	deafAfterFailure = time.Second
)

// Signal wakes a job. A signal that comes while the job works makes it work once more.
type Signal chan struct{}

// NewSignal returns a Signal that has not been notified.
func NewSignal() Signal { return make(Signal, 1) }

// Notify never waits, and may be called from any goroutine.
func (s Signal) Notify() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// Job is recurring background work.
type Job struct {
	// Task begins the job's warnings, as in "build indexes: disk full".
	Task string
	// Delay is the rest before the first call of Work.
	Delay time.Duration
	// Wake, unless nil, ends a rest early.
	Wake <-chan struct{}
	// Work does what is due, and returns how long to rest, also with an error. It must return soon after ctx ends.
	Work func(ctx context.Context) (rest time.Duration, err error)
}

// Run calls Work until ctx ends, and passes its errors to warn.
func (j Job) Run(ctx context.Context, warn func(error)) {
	timer := time.NewTimer(j.Delay)
	defer timer.Stop()

	var warned time.Time
	for {
		select {
		case <-ctx.Done():
		case <-timer.C:
		case <-j.Wake:
		}
		if ctx.Err() != nil {
			return
		}

		rest, err := j.Work(ctx)
		if err != nil && rest == UntilWoken {
			rest = RetryAfter
		}
		timer.Stop()
		if rest != UntilWoken {
			timer.Reset(rest)
		}
		if err == nil || ctx.Err() != nil {
			continue
		}

		if time.Since(warned) >= RetryAfter {
			warned = time.Now()
			warn(fmt.Errorf("%s: %w", j.Task, err))
		}
		backoff.Sleep(ctx, deafAfterFailure)
	}
}

// Package backoff paces retries by capped exponential backoff with jitter. The jitter keeps
// processes that failed together from retrying together (Brooker, "Exponential Backoff And Jitter", 2015).
package backoff

import (
	"context"
	"math/rand/v2"
	"time"
)

// Backoff counts consecutive failures, and chooses the delay after each failure.
// A Backoff is not safe for concurrent use.
type Backoff struct {
	First, Limit time.Duration // First and Limit are the ceilings of the first and of the longest delay.
	failures     int
}

// Next counts a failure, and returns the delay before the next attempt.
func (b *Backoff) Next() time.Duration {
	b.failures++
	return Jitter(Ceiling(b.failures, b.First, b.Limit))
}

// Reset forgets the failures.
func (b *Backoff) Reset() { b.failures = 0 }

// Ceiling returns the longest delay after a number of failures. The delay is first after one
// failure, and doubles with each further failure up to limit.
func Ceiling(failures int, first, limit time.Duration) time.Duration {
	for ; failures > 1 && first < limit; failures-- {
		first *= 2
	}
	return min(first, limit)
}

// Jitter returns a random delay between d/2 and d. A negative d counts as 0.
func Jitter(d time.Duration) time.Duration { return max(d, 0) - rand.N(max(d, 0)/2+1) }

// Sleep waits for d, and reports false if ctx has ended.
func Sleep(ctx context.Context, d time.Duration) bool { return Wait(ctx, d, nil) }

// Wait is a Sleep that also ends when wake delivers a value.
func Wait(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-wake:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// Package backoff paces the retries of calls to a store.
package backoff

import (
	"context"
	"time"
)

// Delay returns the delay after an attempt, counted from 0. It doubles from first up to limit.
func Delay(attempt int, first, limit time.Duration) time.Duration {
	for ; attempt > 0 && first < limit; attempt-- {
		first *= 2
	}
	return min(first, limit)
}

// Sleep waits for d. It reports false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

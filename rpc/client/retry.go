package client

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
)

// The pauses between attempts double from firstPause to maxPause, or to dialPause if
// there is no connection. Each is random, between half of that time and all of it.
const (
	firstPause = 20 * time.Millisecond
	dialPause  = 40 * time.Millisecond
	maxPause   = time.Second
)

// budget limits the retries of operations that a coordinator refused because of load
// to a fraction of the successful ones. At the start it permits a number of retries
// at once.
type budget struct{ credit atomic.Int64 }

const (
	creditPerCall  = 1
	creditPerRetry = 10
	maxCredit      = 100 * creditPerRetry
)

func (b *budget) earn() {
	if b.credit.Load() < maxCredit { // concurrent calls may exceed it slightly
		b.credit.Add(creditPerCall)
	}
}

func (b *budget) take() bool {
	if b.credit.Add(-creditPerRetry) >= 0 {
		return true
	}
	b.credit.Add(creditPerRetry)
	return false
}

// temporary reports whether another attempt may succeed.
func (e *Error) temporary() bool {
	switch e.Code {
	case codes.Unavailable, codes.Aborted:
		return true
	case codes.ResourceExhausted:
		// gRPC itself sends no reason, and means that a message is too large.
		return e.Reason != "" && e.Reason != "QUOTA_EXCEEDED"
	}
	return false
}

// mayRetry reports whether an operation may be tried again after an error.
func (c *Client) mayRetry(call *call, e *Error, attempt int) bool {
	switch {
	case !e.temporary() || attempt == c.opts.MaxAttempts:
		return false
	case call.mutates() && e.Outcome != NotApplied && !call.repeatable():
		return false
	}
	return e.Code != codes.ResourceExhausted || c.budget.take()
}

// failure returns the error of an operation from that of its last attempt. Doubt is the
// error of an earlier attempt whose outcome is unknown, or nil.
func (c *call) failure(last, doubt *Error, attempts int) *Error {
	e := *last
	switch {
	case doubt == nil:
	case last.Current == nil: // the earlier attempt may still take effect
		e.Outcome = InDoubt
	case c.idempotencyKey == "":
		// The value that has refused the last attempt may be the result of the earlier
		// one. With an idempotency key, a refusal is the answer to all attempts.
		e = *doubt
	}
	e.Attempts = attempts
	return &e
}

// pauseAfter returns how long to wait before the next attempt.
func pauseAfter(e *Error, attempt int, due time.Time) time.Duration {
	longest := maxPause
	if e.unsent {
		longest = dialPause
	}
	longest = min(firstPause<<min(attempt-1, 10), longest)
	pause := longest/2 + rand.N(longest/2+1)
	if attempt == 1 && e.unsent {
		pause = rand.N(firstPause / 10) // another connection may work
	}
	if left := time.Until(due); pause > left/2 && left > firstPause {
		pause = left / 2 // there is time for a last attempt
	}
	return max(pause, e.RetryDelay)
}

// rest waits. It returns false if the pause does not end before due and before ctx.
func rest(ctx context.Context, pause time.Duration, due time.Time) bool {
	return time.Until(due) > pause && sleep(ctx, pause) == nil
}

// sleep waits. It fails if ctx ends first.
func sleep(ctx context.Context, pause time.Duration) error {
	select {
	case <-time.After(pause):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

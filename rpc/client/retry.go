package client

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/coord/backoff"
)

// The backoff between attempts doubles from minBackoff to maxBackoff, or to maxDialBackoff if the call was not sent.
// Jitter shortens each delay by up to half. Exceptions (see retryDelay): an unsent call's first retry is almost
// immediate, the delay shrinks near the deadline, and a longer delay that the coordinator asks for always wins.
const (
	minBackoff     = 20 * time.Millisecond
	maxDialBackoff = 40 * time.Millisecond
	maxBackoff     = time.Second
)

// budget limits the retries after overload to a fraction of the successful operations. A full budget,
// as at the start, permits a burst of retries.
type budget struct{ credit atomic.Int64 }

const (
	creditPerCall  = 1
	creditPerRetry = 10
	maxCredit      = 100 * creditPerRetry
)

func (b *budget) earn() {
	if b.credit.Load() < maxCredit { // Concurrent calls may raise the retry budget slightly above maxCredit.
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
		// ResourceExhausted without a reason comes from gRPC itself, and means that a message is too large.
		return e.Reason != "" && e.Reason != "QUOTA_EXCEEDED"
	}
	return false
}

// mayRetry reports whether an operation may be tried again after an error that may pass.
func (c *Client) mayRetry(call *call, e *Error, attempt int) bool {
	switch {
	case attempt == c.opts.MaxAttempts:
		return false
	case e.Outcome != NotApplied && call.retrySafety() == unsafeRetry:
		return false
	case call.mutates() && e.Reason == "CONTENTION" && time.Until(call.due) < 2*commitSlack:
		// The coordinator gives up early to report a certain outcome, which a hasty attempt would put in doubt.
		return false
	}
	// A listing that has begun needs no budget, because a tenant's rate limit may reject each of many pages once.
	page, listing := call.unary.(interface{ continues() bool })
	return e.Code != codes.ResourceExhausted || (listing && page.continues()) || c.budget.take()
}

// failure returns the final error of an operation. last is the error of the last attempt, and
// doubt is the error of an earlier attempt whose outcome is unknown, or nil.
func (c *call) failure(last, doubt *Error, attempts int) *Error {
	e := *last
	switch {
	case doubt == nil:
	case last.Current == nil:
		// The last attempt met no failed condition, so an earlier attempt in doubt may still take effect.
		e.Outcome = InDoubt
	case c.idempotencyKey == "":
		// An earlier attempt with an unknown outcome may have written the very value that failed the last attempt's
		// condition. Only an idempotency key makes a rejection hold for all attempts.
		e = *doubt
	}
	e.Attempts = attempts
	return &e
}

// Temporary reports whether another attempt of a failed RPC may succeed: the coordinator was
// unreachable or overloaded, lacked a quorum, or met contention. The caller decides whether the
// RPC is safe to repeat.
func Temporary(err error) bool { return callError(err, false).temporary() }

// Backoff waits after a failed attempt of an RPC, counted from 1. The delay doubles from 20 ms
// to 1 s, with jitter, and is at least what the coordinator has asked for in err. Backoff fails if ctx ends first.
//
// After ErrRateLimited, all callers wake up together, at most 0.8 s later than the coordinator has asked for.
// The workers of a bulk job thus leave the tenant's rate to other requests in between.
func Backoff(ctx context.Context, attempt int, err error) error {
	failed := callError(err, false)
	pause := max(backoff.Jitter(backoff.Ceiling(attempt, minBackoff, maxBackoff)), failed.RetryDelay)
	if failed.Is(ErrRateLimited) {
		pause = untilBulkRetry(failed)
	}
	backoff.Sleep(ctx, pause)
	return ctx.Err()
}

// bulkRetryInterval is the time between the moments at which bulk jobs repeat what the tenant's rate has rejected.
// At random times, their many workers would take each token as soon as it arises, and other requests would get none.
// A coordinator saves up a second of the rate, so a shorter interval wastes nothing. The interval does not divide
// a second, or a periodic request could meet the empty bucket every time.
const bulkRetryInterval = 700 * time.Millisecond

// bulkRetrySpread is the time over which those retries are spread, or a limit of concurrency would admit only a few.
const bulkRetrySpread = 100 * time.Millisecond

// untilBulkRetry returns the time until the first multiple of bulkRetryInterval that a rejection permits.
func untilBulkRetry(rejection *Error) time.Duration {
	earliest := time.Now().Add(rejection.RetryDelay)
	return time.Until(earliest.Truncate(bulkRetryInterval).Add(bulkRetryInterval)) + rand.N(bulkRetrySpread)
}

// retryDelay returns how long to wait before the next attempt.
func retryDelay(e *Error, attempt int, due time.Time) time.Duration {
	longest := maxBackoff
	if e.unsent {
		longest = maxDialBackoff
	}
	pause := backoff.Jitter(backoff.Ceiling(attempt, minBackoff, longest))
	if attempt == 1 && e.unsent {
		// The first retry of an unsent call is almost immediate, because another connection may work.
		pause = rand.N(minBackoff / 10)
	}
	if left := time.Until(due); pause > left/2 && left > minBackoff {
		pause = left / 2 // Wait only half of the time until the deadline, to leave time for a last attempt.
	}
	return max(pause, e.RetryDelay)
}

// waitToRetry sleeps for pause, and returns false if due or the end of ctx would come first.
func waitToRetry(ctx context.Context, pause time.Duration, due time.Time) bool {
	return time.Until(due) > pause && backoff.Sleep(ctx, pause)
}

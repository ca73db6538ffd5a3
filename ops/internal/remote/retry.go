package remote

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Attempts is how often a call is tried.
const Attempts = 6

const (
	firstBackoff = 100 * time.Millisecond
	maxBackoff   = 3 * time.Second
)

// Retry makes a call, and retries it while the coordinator is unreachable, overloaded
// or lacks a quorum. The call must be idempotent.
func (e *Endpoint) Retry(ctx context.Context, call func(context.Context) error) error {
	return e.RetryIf(ctx, func(err error) bool { return Unavailable(err) || overloaded(err) }, call)
}

// RetryIf makes a call up to Attempts times, while retriable accepts its error. It
// returns the error of the last attempt.
func (e *Endpoint) RetryIf(ctx context.Context, retriable func(error) bool, call func(context.Context) error) error {
	for attempt := 1; ; attempt++ {
		err := e.Once(ctx, call)
		if err == nil || attempt == Attempts || !retriable(err) || backOff(ctx, attempt, err) != nil {
			return err
		}
	}
}

// Resume calls read, which continues a stream, until it succeeds or fails Attempts
// times in a row without progress. Streams have no timeout.
func Resume(ctx context.Context, retriable func(error) bool, read func() (progressed bool, err error)) error {
	for failures := 0; ; {
		progressed, err := read()
		if err == nil || !retriable(err) || ctx.Err() != nil {
			return err
		}
		if progressed {
			failures = 0
		}
		if failures++; failures == Attempts {
			return err
		}
		if err := backOff(ctx, failures, err); err != nil {
			return err
		}
	}
}

// Unavailable reports whether the coordinator was unreachable or lacked a quorum.
func Unavailable(err error) bool { return status.Code(err) == codes.Unavailable }

// Transient reports whether a failed call is worth another attempt. The call must be
// safe to repeat.
func Transient(err error) bool {
	return slices.Contains([]codes.Code{codes.Unavailable, codes.DeadlineExceeded, codes.Aborted}, status.Code(err)) || overloaded(err)
}

// overloaded reports whether a call was rejected because of load. A message that is too
// large and a quota have the same code, but no backoff would help.
func overloaded(err error) bool {
	reason, _ := Details(status.Convert(err))
	return status.Code(err) == codes.ResourceExhausted && reason != "" && reason != "QUOTA_EXCEEDED"
}

// backOff waits after a failed attempt, for as long as the coordinator asked.
// It fails if ctx ends first.
func backOff(ctx context.Context, attempt int, failure error) error {
	backoff := firstBackoff << (attempt - 1)
	timer := time.NewTimer(min(max(backoff/2+rand.N(backoff/2), retryAfter(failure)), maxBackoff))
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Once makes a call with the timeout, without retries.
func (e *Endpoint) Once(ctx context.Context, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, e.Timeout)
	defer cancel()
	return call(ctx)
}

// retryAfter returns the backoff that the coordinator asked for, or 0.
func retryAfter(err error) time.Duration {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.RetryInfo); ok {
			return info.GetRetryDelay().AsDuration()
		}
	}
	return 0
}

package remote

import (
	"cmp"
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/rpc/client"
)

// DefaultAttempts is how often a call is tried. With the client's backoff the attempts span
// two to three seconds, which outlasts the restart of a coordinator.
const DefaultAttempts = 9

// Once makes a call with the timeout, without retries.
func (e *Endpoint) Once(ctx context.Context, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, e.Timeout)
	defer cancel()
	return call(ctx)
}

// Retry makes a call, and retries after temporary errors. The call must be idempotent.
func (e *Endpoint) Retry(ctx context.Context, call func(context.Context) error) error {
	return e.RetryIf(ctx, client.Temporary, call)
}

// RetryIf makes a call, retries while retriable accepts the error, and returns the error of the last attempt.
func (e *Endpoint) RetryIf(ctx context.Context, retriable func(error) bool, call func(context.Context) error) error {
	return e.Resume(ctx, retriable, func() (bool, error) { return false, e.Once(ctx, call) })
}

// Resume calls the function read, which reopens a stream where the stream broke, until the function succeeds or has
// used all attempts without progress. Streams have no timeout.
func (e *Endpoint) Resume(
	ctx context.Context, retriable func(error) bool, read func() (progressed bool, err error),
) error {
	refused := false // refused is set if a token was refused since the last progress.
	for attempt := 1; ; attempt++ {
		progressed, err := read()
		if progressed {
			attempt = 1
			refused = false
		}
		if !refused && e.mayHaveNewToken(err) {
			refused = true
			attempt-- // A stream that has outlived its token says nothing about the coordinator.
			continue
		}
		if err == nil || !retriable(err) || attempt == cmp.Or(e.Attempts, DefaultAttempts) ||
			client.Backoff(ctx, attempt, err) != nil {
			return err
		}
	}
}

// mayHaveNewToken reports whether a call was refused, without an effect, for a token whose file may have been renewed.
func (e *Endpoint) mayHaveNewToken(err error) bool {
	return e.TokenFile != "" && status.Code(err) == codes.Unauthenticated && e.Describe(err).Outcome != "in_doubt"
}

// Transient reports whether an error is temporary or a timeout.
func Transient(err error) bool {
	return client.Temporary(err) || status.Code(err) == codes.DeadlineExceeded
}

// Call calls an idempotent method of conn, and retries after temporary errors.
func Call[Request, Response any](
	ctx context.Context, conn *Conn,
	method func(context.Context, Request, ...grpc.CallOption) (Response, error), req Request,
) (response Response, err error) {
	err = conn.Retry(ctx, func(ctx context.Context) (err error) {
		response, err = method(ctx, req)
		return err
	})
	return response, err
}

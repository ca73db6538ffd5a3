package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	driver "github.com/redis/go-redis/v9"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

const (
	// singleSenders is the number of pipelines to one server that may be in flight:
	// the second pipeline is sent while the responses to the first arrive.
	singleSenders = 2
	// clusterQueues is the number of queues with a Redis Cluster. Each queue serves a range of hash slots and has one
	// pipeline in flight, so that an unresponsive node delays few calls for other nodes.
	clusterQueues = 16
	// maxBatch bounds the script calls in a pipeline.
	maxBatch = 256
	// dialPause is the delay between attempts to connect.
	dialPause = 20 * time.Millisecond
	// responseMargin is how long before the deadline a call stops waiting for an absent server, so that the caller
	// gets the real error instead of a timeout. The margin leaves time for the driver's attempts to dial.
	responseMargin = 200 * time.Millisecond
)

var (
	errClosed       = errors.New("the store is closed")
	errTooManySteps = errors.New("too many steps are waiting")
	errTimeout      = errors.New("timed out waiting for a response")
	errReplicas     = errors.New("the version is assigned, but too few replicas have it")
)

// step is one call of a Lua script. The caller may read the fields reply and err once the channel done is closed.
type step struct {
	ctx    context.Context // ctx is the caller's context, limited by Options.Timeout.
	script *script
	args   []any // args are the command, the digest or source, the number of keys, the key and the script's arguments.
	done   chan struct{}
	reply  any
	err    error
	absent atomic.Pointer[error] // absent is why an earlier attempt did not reach the server.
	share  share                 // share is set if the call counts in Store.shares.

	tries int
	whole bool // whole is set if the script's source must be sent instead of the digest.
}

// do runs a script for a record and returns the server's response.
func (s *Store) do(ctx context.Context, script *script, key *coord.IdempotentRequest, args ...any) (any, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, s.opts.Timeout, errTimeout)
	defer cancel()
	name := redisKey(s.opts.KeyPrefix, key)
	st := &step{ctx: ctx, script: script, args: append([]any{nil, nil, 1, name}, args...), done: make(chan struct{})}
	s.count.steps.Add(1)

	err := ctx.Err()
	if err == nil {
		err = s.queue(st, name, key.Tenant)
	}
	if st.share.queue != nil {
		defer s.shares.release(st.share)
	}
	if err == nil {
		select {
		case <-st.done:
			err = st.err
			// A connection may time out just before the context does.
			// The error must then still wrap the context's cause.
			if deadline, _ := ctx.Deadline(); err != nil && !time.Now().Before(deadline) {
				<-ctx.Done()
				err = fmt.Errorf("%w: %w", context.Cause(ctx), err)
			}
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
	}

	if err != nil {
		if absent := st.absent.Load(); absent != nil && ctx.Err() != nil {
			err = fmt.Errorf("%w; before: %w", err, *absent)
		}
		return nil, s.unavailable(script.name+" idempotency record", err)
	}
	return st.reply, nil
}

func (s *Store) queue(st *step, key []byte, tenant string) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.closed {
		return errClosed
	}
	if refusal := s.refusal.Load(); refusal != nil {
		return refusal
	}
	queue := s.queues[0]
	if s.opts.cluster() {
		queue = s.queues[shard(key)]
	}
	if of := (share{queue, tenant}); of.crowded() {
		if !s.shares.take(of) {
			return errTooManySteps
		}
		st.share = of
	}
	select {
	case queue <- st:
		return nil
	default:
		return errTooManySteps
	}
}

// send sends the script calls of a queue until the queue is closed. Waiting calls share a pipeline.
func (s *Store) send(queue chan *step) {
	for st := range queue {
		batch := []*step{st}
	gather:
		for len(batch) < maxBatch {
			select {
			case st, open := <-queue:
				if !open {
					break gather
				}
				batch = append(batch, st)
			default:
				break gather
			}
		}
		s.sendBatch(batch)
	}
}

// sendBatch sends script calls until each has a response or has failed. Calls whose callers have given up are skipped.
func (s *Store) sendBatch(batch []*step) {
	var latest time.Time
	waiting := batch[:0]
	for _, st := range batch {
		if deadline, _ := st.ctx.Deadline(); st.ctx.Err() == nil {
			waiting = append(waiting, st)
			if deadline.After(latest) {
				latest = deadline
			}
		}
	}
	ctx, cancel := context.WithDeadline(context.Background(), latest)
	defer cancel()
	retry := backoff.Backoff{First: 15 * time.Millisecond, Limit: 60 * time.Millisecond}
	for len(waiting) > 0 {
		s.roundTrip(ctx, waiting)
		var pause bool
		waiting, pause = s.settle(waiting)
		if pause && !backoff.Sleep(ctx, retry.Next()) {
			for _, st := range waiting {
				close(st.done)
			}
			return
		}
	}
}

// settle finishes the script calls that have a response or have failed for good. The results are the calls to send
// again, and whether to back off first.
func (s *Store) settle(steps []*step) (again []*step, pause bool) {
	again = steps[:0]
	for _, st := range steps {
		switch {
		case st.err == nil:
		case !st.whole && driver.HasErrorPrefix(st.err, "NOSCRIPT"):
			st.whole = true
			again = append(again, st)
			continue
		case isAbsent(st.err):
			if st.timeLeft() > responseMargin {
				st.absent.Store(new(st.err))
				again = append(again, st)
				pause = true
				continue
			}
		case st.tries < s.opts.MaxRetries && retryable(st.err):
			st.tries++
			s.count.retries.Add(1)
			again = append(again, st)
			pause = true
			continue
		}
		close(st.done)
	}
	return again, pause
}

func (st *step) timeLeft() time.Duration {
	deadline, _ := st.ctx.Deadline()
	return time.Until(deadline)
}

// roundTrip sends script calls in one pipeline, and stores each response with its call.
func (s *Store) roundTrip(ctx context.Context, steps []*step) {
	s.count.roundTrips.Add(1)
	commands := make([][]any, 0, len(steps)+1)
	decides := false
	for _, st := range steps {
		st.args[0] = "evalsha"
		st.args[1] = st.script.digest
		if st.whole {
			st.args[0] = "eval"
			st.args[1] = st.script.source
		}
		commands = append(commands, st.args)
		decides = decides || st.script.decides
	}
	waits := decides && s.opts.WaitReplicas > 0
	if waits {
		commands = append(commands, []any{"wait", s.opts.WaitReplicas, milliseconds(s.replicaTimeout(ctx))})
	}

	responses := s.client.pipeline(ctx, commands)
	for i, st := range steps {
		st.reply, st.err = responses[i].Result()
		if waits && st.err == nil && isAssigned(st.reply) {
			st.err = s.replicated(responses[len(steps)])
		}
	}
}

// replicaTimeout returns how long to wait for Redis replicas, so that the response still arrives before ctx ends.
func (s *Store) replicaTimeout(ctx context.Context) time.Duration {
	left := s.opts.Timeout
	if ends, ok := ctx.Deadline(); ok {
		left = min(left, time.Until(ends))
	}
	return left * 3 / 5
}

func (s *Store) replicated(wait response) error {
	have, err := wait.Int()
	switch {
	case err != nil:
		return fmt.Errorf("wait for replicas: %w", err)
	case have < s.opts.WaitReplicas:
		return fmt.Errorf("%w: %d of %d", errReplicas, have, s.opts.WaitReplicas)
	}
	return nil
}

// isAbsent reports whether a call has had no effect, because the server cannot be reached or is still loading data.
func isAbsent(err error) bool {
	var dial *net.OpError
	return (errors.As(err, &dial) && dial.Op == "dial") || driver.HasErrorPrefix(err, "LOADING")
}

// retryable reports whether another attempt may succeed soon. A timeout leaves no time for another attempt.
func retryable(err error) bool {
	var timeout net.Error
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded), errors.Is(err, errReplicas),
		errors.Is(err, driver.ErrClosed), errors.Is(err, driver.ErrPoolTimeout),
		errors.Is(err, driver.ErrPoolExhausted), errors.As(err, new(*refusedError)):
		return false
	case errors.As(err, &timeout) && timeout.Timeout():
		return false
	}
	if !errors.As(err, new(driver.Error)) {
		return true // The connection broke, or could not be made.
	}
	for _, prefix := range []string{
		"LOADING", "READONLY", "MASTERDOWN", "CLUSTERDOWN", "TRYAGAIN", "MOVED", "ASK", "max number of clients",
	} {
		if driver.HasErrorPrefix(err, prefix) {
			return true
		}
	}
	return false
}

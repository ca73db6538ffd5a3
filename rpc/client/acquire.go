package client

import (
	"cmp"
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/coord/backoff"
)

const (
	// A request waits at the coordinator for the lease's TTL, within these bounds. A silent coordinator is noticed only
	// after the wait.
	minLeaseWait, maxLeaseWait = 5 * time.Second, 45 * time.Second
	// firstLeaseWait is how long the first request waits if LeaseRequest.OnWait must learn why the lease
	// is not available.
	firstLeaseWait = 100 * time.Millisecond
	// maxLeaseWaits limits a client's requests that wait at coordinators, so that a connection has streams left for
	// renewals. Further requests poll.
	maxLeaseWaits = 512
	// giveBackTime limits how long Client.Close waits for calls that have given up on a lease.
	giveBackTime = 2 * time.Second
)

// acquisitions are the calls of one client that ask for a lease.
type acquisitions struct {
	ctx    context.Context // ctx ends when the client begins to close.
	cancel context.CancelFunc
	active *semaphore.Weighted // active counts the calls that may still have to give a lease back.
	waits  atomic.Int64        // waits counts the requests that wait at coordinators.
}

func newAcquisitions() *acquisitions {
	ctx, cancel := context.WithCancel(context.Background())
	return &acquisitions{ctx: ctx, cancel: cancel, active: semaphore.NewWeighted(math.MaxInt64)}
}

// close ends the calls, and waits briefly while they give back what they were granted.
func (a *acquisitions) close() {
	a.cancel()
	ctx, cancel := context.WithTimeout(context.Background(), giveBackTime)
	defer cancel()
	if a.active.Acquire(ctx, math.MaxInt64) == nil {
		a.active.Release(math.MaxInt64)
	}
}

// acquire requests the lease. If the call fails although the lease may have been granted, the lease is given back.
func (l *Lease) acquire(ctx context.Context, req *LeaseRequest) (leaseCall, *Error) {
	all := l.client.acquisitions
	if all.active.Acquire(all.ctx, 1) != nil {
		return leaseCall{}, closed(true, false)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(all.ctx, cancel)()
	l.client.tokens.keepFresh(ctx)
	last, err := l.await(ctx, req)
	if err != nil && all.ctx.Err() != nil {
		err = closed(true, l.doubted)
	}
	if err != nil && l.doubted {
		err.Outcome = InDoubt
	}
	if err == nil || !l.doubted || req.Holder != "" {
		all.active.Release(1)
		return last, err
	}
	go func() {
		done := l.giveBack()
		all.active.Release(1)
		// The request may still be on its way, or wait behind a proxy that has not passed on the cancellation.
		for _, pause := range []time.Duration{time.Second, 2 * time.Second, last.wait} {
			done = done || !backoff.Sleep(all.ctx, pause) || l.giveBack()
		}
	}()
	return last, err
}

// giveBack releases the lease if this holder has it, and reports whether that has happened.
func (l *Lease) giveBack() bool {
	found, err := l.client.LeaseHolder(l.client.ctx, l.tenant, l.name)
	if err != nil || found.Holder != l.call.holder {
		return false
	}
	_, failed := l.send(l.client.ctx, leaseCall{release: true, token: found.Token})
	return failed == nil
}

// await requests the lease, and returns the last request. With req.Wait, it goes on after errors that may pass.
func (l *Lease) await(ctx context.Context, req *LeaseRequest) (leaseCall, *Error) {
	since := time.Now()
	home := l.client.next.Add(1)
	for first := true; ; first = false {
		request := l.call
		began := time.Now()
		request.value = req.Value
		request.since = since
		if req.Wait {
			request.home = home // The place in the line is at one coordinator.
		}
		if l.client.acquisitions.waits.Add(1) <= maxLeaseWaits && req.Wait {
			request.wait = min(max(l.call.ttl, minLeaseWait), maxLeaseWait)
			if first && req.OnWait != nil {
				request.wait = firstLeaseWait
			}
		}
		acquired, err := l.send(ctx, request)
		l.client.acquisitions.waits.Add(-1)
		if err == nil && momentOf(acquired.sent.Add(l.usable)).left() <= 0 {
			// Another holder may have the lease by now.
			err = timedOut(true, true, nil)
			err.Message = "the lease was granted too late to be of use"
			err.Reason = "DEADLINE_EXCEEDED" // Without a reason, the command line would blame a missing response.
		}
		l.doubted = l.doubted || (err != nil && err.Outcome == InDoubt)
		if err == nil || !req.Wait || ctx.Err() != nil || !worthWaiting(err) {
			return acquired, err
		}
		if req.OnWait != nil {
			req.OnWait(err)
		}
		if errors.Is(err, ErrLeaseHeld) && request.wait > 0 && time.Since(began) >= request.wait/2 {
			continue
		}
		home++
		// Poll at least every maxBackoff, because the current holder may release the lease before it expires.
		if !backoff.Sleep(ctx, backoff.Jitter(min(cmp.Or(err.RetryDelay, maxBackoff), maxBackoff))) {
			return acquired, timedOut(true, false, ctx.Err())
		}
	}
}

// worthWaiting reports whether an error may be temporary. Unknown errors count as temporary, because
// proxies report outages in many ways.
func worthWaiting(e *Error) bool {
	switch e.Code {
	case codes.InvalidArgument, codes.NotFound, codes.Unauthenticated, codes.PermissionDenied, codes.Unimplemented:
		return false
	}
	return !errors.Is(e, ErrClosed) && e.Reason != "UPGRADE_UNFINISHED"
}

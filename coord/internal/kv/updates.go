package kv

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/panics"
)

// StartUpdate starts a conditional operation and returns at once. The callback receives the response when the
// consistency level has accepted the change, or when a quorum holds the value that the UpdateFunc left unchanged.
// The deadline and the end of ctx end the wait early. Every error is a *coord.WriteError. The callback must not
// block, and may run before StartUpdate has returned.
func (x *Executor) StartUpdate(ctx context.Context, req coord.UpdateRequest, callback func(coord.UpdateResult, error)) {
	if req.Lease {
		req.Key = coord.LeaseKey(req.Key)
	}
	t := &protocol.UpdateRequest{Request: req, Callback: callback, Guard: guard.Of(ctx)}
	if err := x.admit(); err != nil {
		t.Leave(err)
		return
	}
	// early ends the request at its deadline or when ctx ends. Both triggers wait for early.ready, so that
	// t.Callback finds both set up and can stop them.
	var early struct {
		ready sync.WaitGroup
		timer *time.Timer
		stop  func() bool
	}
	t.Callback = func(r coord.UpdateResult, err error) {
		if early.timer != nil {
			early.timer.Stop()
		}
		if early.stop != nil {
			early.stop()
		}
		x.cluster.InFlight.End()
		callback(r, err)
	}
	early.ready.Add(1)
	if !req.Deadline.IsZero() {
		early.timer = time.AfterFunc(time.Until(req.Deadline), func() {
			early.ready.Wait()
			t.Leave(coord.ErrDeadlineExceeded)
		})
	}
	if ctx.Done() != nil {
		early.stop = context.AfterFunc(ctx, func() { early.ready.Wait(); t.Leave(cluster.AbandonError(ctx)) })
	}
	early.ready.Done()
	// A panic must not reach the caller, who would respond, and then get a second response at the deadline.
	defer panics.Handle(func(fault error) {
		x.cluster.ReportPanic(fault)
		t.Leave(fault)
	})
	first, err := x.queue.Join(t)
	switch {
	case err != nil:
		t.Leave(err)
	case first:
		x.startBatch([]*protocol.UpdateRequest{t})
	default:
		x.offerNext(&req)
		// The steps of one client often queue behind each other, which is no conflict.
		if !req.Locking && req.Joins == (coord.Invitation{}) {
			x.options.Conflict(req.Tenant, req.Key, false)
		}
	}
}

// nextBatch starts the next update of a request's key, if other requests wait for the key.
func (x *Executor) nextBatch(last *protocol.UpdateRequest) {
	if requests := x.queue.Next(last.Request.Tenant, last.Request.Key); len(requests) > 0 {
		x.startBatch(requests)
	}
}

// startBatch starts an operation for requests of the same key.
func (x *Executor) startBatch(requests []*protocol.UpdateRequest) {
	if turn := requests[0].Turn; turn != nil {
		close(turn)
		return
	}
	x.cluster.InFlight.Extend()
	req := &requests[0].Request
	if v, t, ok := x.cluster.Tenants.Ready(context.Background(), req.Tenant); ok {
		x.runBatch(v, t, requests)
		return
	}
	go func() {
		v, t, err := x.cluster.Tenants.Await(context.Background(), req.Tenant, req.Deadline)
		if err != nil {
			x.dropBatch(requests, err)
			return
		}
		x.runBatch(v, t, requests)
	}()
}

// dropRefused ends the requests that may not reach a tenant, and returns the others, in the same array.
func dropRefused(requests []*protocol.UpdateRequest, t *coord.Tenant) []*protocol.UpdateRequest {
	return slices.DeleteFunc(requests, func(r *protocol.UpdateRequest) bool {
		err := r.Check(t)
		if err != nil {
			r.Leave(err)
		}
		return err != nil
	})
}

// dropBatch fails requests whose operation could not begin, and starts the next update of their key.
func (x *Executor) dropBatch(requests []*protocol.UpdateRequest, err error) {
	x.cluster.InFlight.End()
	for _, waiting := range requests {
		waiting.Leave(err)
	}
	x.nextBatch(requests[0])
}

// openBatch returns the locked operation for requests of the same key. The only error is a panic.
func (x *Executor) openBatch(
	v *cluster.View, t *coord.Tenant, requests []*protocol.UpdateRequest,
) (_ *operation, err error) {
	defer panics.Catch(&err)
	level, bill := coord.Quorum, meter{}
	for _, waiting := range requests {
		level = max(level, waiting.Request.Level)
		bill.add(&waiting.Request)
	}
	o := x.open(opUpdate, v, t, requests[0].Request.Key, level, time.Time{})
	o.queued, o.meter = requests[0], bill
	o.takeFunctions(requests)
	first := &requests[0].Request
	o.traceFrom(first.Trace)
	o.update.Prepare(x.env, o.deadline, requests, o.newAttempt(first.IdempotencyKey, first.Stamp))
	return o, nil
}

func (x *Executor) runBatch(v *cluster.View, t *coord.Tenant, requests []*protocol.UpdateRequest) {
	// The requests have different callers, and the tenant may have been created again while they were queued.
	head := requests[0]
	requests = dropRefused(requests, t)
	if len(requests) == 0 {
		x.cluster.InFlight.End()
		x.nextBatch(head)
		return
	}

	o, err := x.openBatch(v, t, requests)
	if err != nil {
		x.dropBatch(requests, err)
		return
	}
	first := &requests[0].Request
	if len(requests) > 1 || first.Invites == (coord.Invitation{}) {
		o.start()
		return
	}
	x.queue.visit(first, func(l *line) { l.host = o })
	o.start()
	x.offerNext(first) // A request may have arrived before the queue knew the operation.
}

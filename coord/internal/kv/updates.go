package kv

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// Update changes a key depending on its value. It returns once the consistency level has
// accepted the change, or a quorum holds the value that made the UpdateFunc change nothing.
// Every error is a *coord.WriteError with the outcome.
func (x *Executor) Update(ctx context.Context, req coord.UpdateRequest) (coord.UpdateResult, error) {
	type outcome struct {
		result coord.UpdateResult
		err    error
	}
	done := make(chan outcome, 1)
	t := x.enqueue(req, func(r coord.UpdateResult, err error) { done <- outcome{r, err} })
	select {
	case o := <-done:
		return o.result, o.err
	case <-ctx.Done():
		t.Leave(cluster.AbandonError(ctx))
		o := <-done
		return o.result, o.err
	}
}

// StartUpdate starts a conditional operation and returns at once. Tell receives the response, at
// the latest when the request's deadline has passed. It must not block, and may be called
// before StartUpdate has returned.
func (x *Executor) StartUpdate(req coord.UpdateRequest, tell func(coord.UpdateResult, error)) {
	x.enqueue(req, tell)
}

func (x *Executor) enqueue(req coord.UpdateRequest, tell func(coord.UpdateResult, error)) *protocol.UpdateRequest {
	if req.Lease {
		req.Key = coord.LeaseKey(req.Key)
	}
	t := &protocol.UpdateRequest{Request: req, Callback: tell}
	if err := x.cluster.Begin(); err != nil {
		t.Leave(err)
		return t
	}
	t.Callback = func(r coord.UpdateResult, err error) {
		x.cluster.End()
		tell(r, err)
	}
	if !req.Deadline.IsZero() {
		timer := time.AfterFunc(time.Until(req.Deadline), func() { t.Leave(coord.ErrDeadlineExceeded) })
		ended := t.Callback
		t.Callback = func(r coord.UpdateResult, err error) {
			timer.Stop()
			ended(r, err)
		}
	}
	first, err := x.queue.Join(t)
	switch {
	case err != nil:
		t.Leave(err)
	case first:
		x.startBatch([]*protocol.UpdateRequest{t})
	}
	return t
}

// nextBatch starts the next update of a turn's key, if others wait for it.
func (x *Executor) nextBatch(last *protocol.UpdateRequest) {
	if turns := x.queue.Next(last.Request.Tenant, last.Request.Key); len(turns) > 0 {
		x.startBatch(turns)
	}
}

// startBatch starts an operation for turns of the same key.
func (x *Executor) startBatch(turns []*protocol.UpdateRequest) {
	x.cluster.Extend()
	req := &turns[0].Request
	if v, t, ok := x.cluster.ReadyTenant(req.Tenant); ok {
		x.runBatch(v, t, turns)
		return
	}
	go func() {
		v, t, err := x.cluster.AwaitTenant(context.Background(), req.Tenant, req.Deadline)
		if err != nil {
			x.cluster.End()
			for _, waiting := range turns {
				waiting.Leave(err)
			}
			x.nextBatch(turns[0])
			return
		}
		x.runBatch(v, t, turns)
	}()
}

func (x *Executor) runBatch(v *cluster.View, t *coord.Tenant, turns []*protocol.UpdateRequest) {
	level := coord.Quorum
	for _, waiting := range turns {
		level = max(level, waiting.Request.Level)
	}
	o := x.open(opUpdate, v, t, turns[0].Request.Key, level, time.Time{})
	o.traceFrom(turns[0].Request.Trace)
	o.update.Prepare(o.environment(), turns, o.newAttempt(turns[0].Request.IdempotencyKey))
	o.start()
}

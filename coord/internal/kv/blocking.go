package kv

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// Write writes a value, or deletes a key. It returns once the consistency
// level has acknowledged the version. The other replicas receive it in the
// background. If ctx ends first, the write is cancelled only if it has had no
// effect yet. Every error is a *coord.WriteError with the outcome.
func (x *Executor) Write(ctx context.Context, req coord.WriteRequest) (coord.WriteResult, error) {
	v, t, err := x.enter(ctx, req.Tenant, req.Deadline)
	if err != nil {
		return coord.WriteResult{}, &coord.WriteError{Outcome: coord.NotApplied, Err: err}
	}
	f := x.futures.Get().(*future)
	r := f.await(ctx, x.startWrite(v, t, &req, f))
	x.futures.Put(f)
	return r.write, r.err
}

// Read returns the value of a key, or ErrKeyNotFound. It does not wait for a lock.
func (x *Executor) Read(ctx context.Context, req coord.ReadRequest, options protocol.ReadOptions) (coord.ReadResult, error) {
	v, t, err := x.enter(ctx, req.Tenant, req.Deadline)
	if err != nil {
		return coord.ReadResult{}, err
	}
	f := x.futures.Get().(*future)
	r := f.await(ctx, x.startRead(v, t, &req, options, f))
	x.futures.Put(f)
	return r.read, r.err
}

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

// enter counts a new operation, and waits for its tenant.
func (x *Executor) enter(ctx context.Context, tenant string, due time.Time) (*cluster.View, *coord.Tenant, error) {
	if ctx.Err() != nil {
		return nil, nil, cluster.AbandonError(ctx)
	}
	if err := x.cluster.InFlight.Begin(); err != nil {
		return nil, nil, err
	}
	if v, t, ok := x.cluster.Tenants.Ready(tenant); ok {
		return v, t, nil
	}
	v, t, err := x.cluster.Tenants.Await(ctx, tenant, due)
	if err != nil {
		x.cluster.InFlight.End()
	}
	return v, t, err
}

// future is the waiter of a caller that blocks. It can be reused after await.
type future struct {
	response response
	done     chan struct{} // capacity 1
}

type response struct {
	write coord.WriteResult
	read  coord.ReadResult
	err   error
}

func newFuture() any { return &future{done: make(chan struct{}, 1)} }

// Written implements coord.Waiter.
func (f *future) Written(r coord.WriteResult, err error) {
	f.response.write, f.response.err = r, err
	f.done <- struct{}{}
}

// Found implements coord.Waiter.
func (f *future) Found(r coord.ReadResult, err error) {
	f.response.read, f.response.err = r, err
	f.done <- struct{}{}
}

// await returns the response of the operation that was started with f. If ctx ends
// first, the caller leaves the operation.
func (f *future) await(ctx context.Context, o *operation) response {
	select {
	case <-f.done:
	case <-ctx.Done():
		o.abandon(ctx, f)
		<-f.done
	}
	r := f.response
	f.response = response{}
	return r
}

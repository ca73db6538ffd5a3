package kv

import (
	"cmp"
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/ring"
)

// StartWrite starts to write a value or to delete a key, and returns at once. The waiter receives the response
// when the consistency level has acknowledged the version, when the deadline has passed, or when ctx ends.
// The end of ctx cancels only a write that has had no effect yet. Every error is a *coord.WriteError.
func (x *Executor) StartWrite(ctx context.Context, m coord.Meter, req coord.WriteRequest, w coord.Waiter) {
	if err := x.begin(ctx); err != nil {
		w.Written(coord.WriteResult{}, coord.Failed(coord.NotApplied, err))
		return
	}
	if p, ok := x.cluster.Tenants.Permit(ctx, req.Tenant, x.levelOf(&req)); ok {
		x.startWrite(ctx, m, &p, &req, w)
		return
	}
	go x.awaitTenantOfWrite(ctx, m, req, w)
}

func (x *Executor) levelOf(req *coord.WriteRequest) coord.Level {
	return cmp.Or(req.Level, x.options.DefaultLevel)
}

// begin counts a new operation as in flight, unless ctx has ended.
func (x *Executor) begin(ctx context.Context) error {
	if ctx.Err() != nil {
		return cluster.AbandonError(ctx)
	}
	return x.admit()
}

// admit counts a new operation as in flight, or fails with coord.ErrShuttingDown.
func (x *Executor) admit() error {
	if x.options.Nested {
		x.cluster.InFlight.Extend()
		return nil
	}
	return x.cluster.InFlight.Begin()
}

// awaitTenantOfWrite loads a tenant that is not cached, and then starts the write.
func (x *Executor) awaitTenantOfWrite(ctx context.Context, m coord.Meter, req coord.WriteRequest, w coord.Waiter) {
	p, err := x.cluster.Tenants.AwaitPermit(ctx, req.Tenant, x.levelOf(&req), req.Deadline)
	if err != nil {
		x.cluster.InFlight.End()
		w.Written(coord.WriteResult{}, coord.Failed(coord.NotApplied, err))
		return
	}
	x.startWrite(ctx, m, &p, &req, w)
}

func (x *Executor) startWrite(
	ctx context.Context, m coord.Meter, p *cluster.Permit, req *coord.WriteRequest, w coord.Waiter,
) {
	if p.Refusal == nil {
		p.Refusal = x.refuseCovered(req.Tenant, req.Key, req.IdempotencyKey, req.Stamp)
	}
	if p.Refusal == nil {
		p.Refusal = x.refuseUndone(p.Tenant, req.Named)
	}
	// With an idempotency key, the write may be a retry, which must get its recorded result.
	if p.Refusal != nil && req.IdempotencyKey == "" {
		x.cluster.InFlight.End()
		x.noteFailure(writeName(req.Delete), p.Refusal)
		w.Written(coord.WriteResult{}, coord.Failed(coord.NotApplied, p.Refusal))
		return
	}

	// Only a panic before the write has started or joined others arrives here, so nothing else will respond.
	defer panics.Handle(func(fault error) { x.respond(w, coord.WriteResult{}, inDoubt(fault)) })
	m.Store(req.Key, req.Value, coord.TypeString)
	joined := x.gather(ctx, caller{m, w}, p, req)
	if !joined {
		x.startAlone(ctx, caller{m, w}, p, req, nil)
	}
}

// startAlone runs a write with calls of its own. from is nil unless the write has been part of a protocol.Gathering.
func (x *Executor) startAlone(
	ctx context.Context, c caller, p *cluster.Permit, req *coord.WriteRequest, from *handover,
) {
	// Only a panic before the first call to a replica arrives here, so nothing else will respond.
	defer panics.Handle(func(fault error) { x.respond(c.waiter, coord.WriteResult{}, inDoubt(fault)) })

	o := x.open(opWrite, c.meter, p.View, p.Tenant, req.Key, req.Level, req.Deadline)
	o.endWithin(p)
	if from != nil {
		o.takeOver(from)
	}
	o.waiter = o.cancellable(ctx, c.waiter)
	o.prepareWrite(req)

	switch {
	case p.Refusal != nil:
		o.write.Refuse(p.Refusal)
	case from != nil && from.sent != nil:
		o.write.Resume(from.sent)
	}
	o.start()
}

// StartRead starts a read and returns at once. The waiter receives the value or ErrKeyNotFound, at the latest when
// the deadline has passed or ctx ends. The read does not wait for a transaction's lock.
func (x *Executor) StartRead(
	ctx context.Context, m coord.Meter, req coord.ReadRequest, options protocol.ReadOptions, w coord.Waiter,
) {
	if err := x.begin(ctx); err != nil {
		w.Found(coord.ReadResult{}, err)
		return
	}
	if v, t, ok := x.cluster.Tenants.Ready(ctx, req.Tenant); ok {
		x.startRead(ctx, m, v, t, &req, options, w)
		return
	}
	go x.awaitTenantOfRead(ctx, m, req, options, w)
}

// awaitTenantOfRead loads a tenant that is not cached, and then starts the read.
func (x *Executor) awaitTenantOfRead(
	ctx context.Context, m coord.Meter, req coord.ReadRequest, options protocol.ReadOptions, w coord.Waiter,
) {
	v, t, err := x.cluster.Tenants.Await(ctx, req.Tenant, req.Deadline)
	if err != nil {
		x.cluster.InFlight.End()
		w.Found(coord.ReadResult{}, err)
		return
	}
	x.startRead(ctx, m, v, t, &req, options, w)
}

func (x *Executor) startRead(
	ctx context.Context, m coord.Meter, v *cluster.View, t *coord.Tenant, req *coord.ReadRequest,
	options protocol.ReadOptions, w coord.Waiter,
) {
	defer panics.Handle(func(fault error) { // See startAlone.
		x.cluster.InFlight.End()
		w.Found(coord.ReadResult{}, fault)
	})

	o := x.open(opRead, m, v, t, req.Key, req.Level, req.Deadline)
	o.waiter = o.cancellable(ctx, x.repairingLarge(ctx, m, req, &options, w))
	o.prepareRead(req.Trace, options)
	o.start()
}

// open takes an operation from the pool, and chooses and ranks the key's replicas. The operation is returned locked.
// due is the caller's deadline, or zero.
func (x *Executor) open(
	kind operationKind, m coord.Meter, v *cluster.View, t *coord.Tenant, key string, level coord.Level, due time.Time,
) *operation {
	return x.openAt(kind, m, v, t, key, t.Token(key), level, due)
}

// openAt is like open, for a key whose token is known.
func (x *Executor) openAt(
	kind operationKind, m coord.Meter, v *cluster.View, t *coord.Tenant, key string, token ring.Token,
	level coord.Level, due time.Time,
) *operation {
	level = cmp.Or(level, x.options.DefaultLevel)
	timeout := x.options.ReadTimeout
	if kind != opRead {
		timeout = x.options.WriteTimeout
	}

	o := x.acquire(kind, timeout)
	// The caller's deadline ends only the caller's wait. The state machine keeps its whole timeout, so that a write
	// that has reached a replica can finish.
	if at := x.cluster.Clock.InstantOf(due); !due.IsZero() && at < o.deadline {
		o.callerDeadline = at
	}
	o.bill.meter = m
	o.tenantID = t.ID
	o.undone = &t.Undone
	o.key = key

	o.route.keyspace = t.Keyspace
	o.route.token = token
	o.route.level = level
	respondBy := min(o.callerDeadline, o.deadline)
	*o.machine.Plan() = protocol.NewReplicaPlan(o.route.keyspace, key, o.route.token, level, respondBy)
	o.route.place(o.machine.Plan(), v, t.ReplicationFactor, kind, o.started)
	return o
}

// cancellable returns a waiter that abandons the operation when ctx ends. The operation must be locked.
func (o *operation) cancellable(ctx context.Context, w coord.Waiter) coord.Waiter {
	if ctx.Done() == nil {
		return w
	}
	c := &cancellableWaiter{waiter: w}
	c.stop = context.AfterFunc(ctx, func() { o.abandon(ctx, c) })
	return c
}

// cancellableWaiter is never pooled, so a late cancellation cannot hit another request on a reused operation.
type cancellableWaiter struct {
	waiter coord.Waiter
	stop   func() bool
}

func (c *cancellableWaiter) Written(r coord.WriteResult, err error) {
	c.stop()
	c.waiter.Written(r, err)
}

func (c *cancellableWaiter) Found(r coord.ReadResult, err error) {
	c.stop()
	c.waiter.Found(r, err)
}

package kv

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// Write writes a value, or deletes a key. It returns once the consistency
// level has acknowledged the version. The other replicas receive it in the
// background. If ctx ends first, the write is cancelled only if it has had no
// effect yet. Every error is a *coord.WriteError with the outcome.
func (x *Executor) Write(ctx context.Context, req coord.WriteRequest) (coord.WriteResult, error) {
	o, err := x.enter(ctx, opWrite, req.Tenant, req.Key, req.Level, req.Deadline)
	if err != nil {
		return coord.WriteResult{}, &coord.WriteError{Outcome: coord.NotApplied, Err: err}
	}
	o.takeWrite(&req)
	o.run(ctx)
	o.mu.Lock()
	return o.leaveWrite(ctx)
}

// StartWrite starts a write and returns at once. The waiter receives the
// response, at the latest when the request's deadline has passed.
func (x *Executor) StartWrite(req coord.WriteRequest, w coord.Waiter) {
	if err := x.cluster.Begin(); err != nil {
		w.Written(coord.WriteResult{}, &coord.WriteError{Outcome: coord.NotApplied, Err: err})
		return
	}
	if v, t, ok := x.cluster.ReadyTenant(req.Tenant); ok {
		x.startWrite(v, t, &req, w)
		return
	}
	go x.awaitTenantOfWrite(req, w)
}

func (x *Executor) awaitTenantOfWrite(req coord.WriteRequest, w coord.Waiter) {
	v, t, err := x.cluster.AwaitTenant(context.Background(), req.Tenant, req.Deadline)
	if err != nil {
		x.cluster.End()
		w.Written(coord.WriteResult{}, &coord.WriteError{Outcome: coord.NotApplied, Err: err})
		return
	}
	x.startWrite(v, t, &req, w)
}

func (x *Executor) startWrite(v *cluster.View, t *coord.Tenant, req *coord.WriteRequest, w coord.Waiter) {
	o := x.open(opWrite, v, t, req.Key, req.Level, req.Deadline)
	o.waiter = w
	o.takeWrite(req)
	o.start()
}

// Read returns the value of a key, or ErrKeyNotFound.
func (x *Executor) Read(ctx context.Context, req coord.ReadRequest) (coord.ReadResult, error) {
	o, err := x.enter(ctx, opRead, req.Tenant, req.Key, req.Level, req.Deadline)
	if err != nil {
		return coord.ReadResult{}, err
	}
	o.takeRead(req.Trace, protocol.ReadOptions{})
	o.run(ctx)
	o.mu.Lock()
	return o.leaveRead(ctx)
}

// StartRead starts a read and returns at once. The waiter receives the response,
// at the latest when the request's deadline has passed.
func (x *Executor) StartRead(req coord.ReadRequest, w coord.Waiter) {
	if err := x.cluster.Begin(); err != nil {
		w.Found(coord.ReadResult{}, err)
		return
	}
	if v, t, ok := x.cluster.ReadyTenant(req.Tenant); ok {
		x.startRead(v, t, &req, w)
		return
	}
	go x.awaitTenantOfRead(req, w)
}

func (x *Executor) awaitTenantOfRead(req coord.ReadRequest, w coord.Waiter) {
	v, t, err := x.cluster.AwaitTenant(context.Background(), req.Tenant, req.Deadline)
	if err != nil {
		x.cluster.End()
		w.Found(coord.ReadResult{}, err)
		return
	}
	x.startRead(v, t, &req, w)
}

func (x *Executor) startRead(v *cluster.View, t *coord.Tenant, req *coord.ReadRequest, w coord.Waiter) {
	o := x.open(opRead, v, t, req.Key, req.Level, req.Deadline)
	o.waiter = w
	o.takeRead(req.Trace, protocol.ReadOptions{})
	o.start()
}

// enter prepares an operation for a caller that waits. The operation is
// locked. The caller must fill in the request and run it.
func (x *Executor) enter(ctx context.Context, kind operationKind, tenant, key string, level coord.Level, due time.Time) (*operation, error) {
	if err := ctx.Err(); err != nil {
		return nil, cluster.AbandonError(ctx)
	}
	if err := x.cluster.Begin(); err != nil {
		return nil, err
	}
	v, t, ok := x.cluster.ReadyTenant(tenant)
	if !ok {
		var err error
		if v, t, err = x.cluster.AwaitTenant(ctx, tenant, due); err != nil {
			x.cluster.End()
			return nil, err
		}
	}
	return x.open(kind, v, t, key, level, due), nil
}

// open prepares an operation: its key, its replicas, and their order. The
// operation is locked.
func (x *Executor) open(kind operationKind, v *cluster.View, t *coord.Tenant, key string, level coord.Level, due time.Time) *operation {
	if level == coord.LevelDefault {
		level = x.options.DefaultLevel
	}
	timeout := x.options.ReadTimeout
	if kind != opRead {
		timeout = x.options.WriteTimeout
	}
	o := x.acquire(kind, timeout)
	if at := x.cluster.InstantOf(due); !due.IsZero() && at < o.deadline {
		o.limit = at
	}
	o.id, o.rf = t.ID, t.ReplicationFactor
	o.keyspace, o.key, o.token, o.level = t.Keyspace, key, ring.KeyToken(t.ID, key), level
	*o.machine.Plan() = protocol.NewReplicaPlan(o.keyspace, key, o.token, level, min(o.limit, o.deadline))
	o.place(v)
	return o
}

package kv

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// StartWrite starts a write and returns at once. The waiter receives the
// response, at the latest when the request's deadline has passed.
func (x *Executor) StartWrite(req coord.WriteRequest, w coord.Waiter) {
	if err := x.cluster.InFlight.Begin(); err != nil {
		w.Written(coord.WriteResult{}, &coord.WriteError{Outcome: coord.NotApplied, Err: err})
		return
	}
	if v, t, ok := x.cluster.Tenants.Ready(req.Tenant); ok {
		x.startWrite(v, t, &req, w)
		return
	}
	go x.awaitTenantOfWrite(req, w)
}

func (x *Executor) awaitTenantOfWrite(req coord.WriteRequest, w coord.Waiter) {
	v, t, err := x.cluster.Tenants.Await(context.Background(), req.Tenant, req.Deadline)
	if err != nil {
		x.cluster.InFlight.End()
		w.Written(coord.WriteResult{}, &coord.WriteError{Outcome: coord.NotApplied, Err: err})
		return
	}
	x.startWrite(v, t, &req, w)
}

// startWrite returns the operation, which may already have ended and been reused.
func (x *Executor) startWrite(v *cluster.View, t *coord.Tenant, req *coord.WriteRequest, w coord.Waiter) *operation {
	o := x.open(opWrite, v, t, req.Key, req.Level, req.Deadline)
	o.waiter = w
	o.takeWrite(req)
	o.start()
	return o
}

// StartRead starts a read and returns at once. The waiter receives the response,
// at the latest when the request's deadline has passed.
func (x *Executor) StartRead(req coord.ReadRequest, options protocol.ReadOptions, w coord.Waiter) {
	if err := x.cluster.InFlight.Begin(); err != nil {
		w.Found(coord.ReadResult{}, err)
		return
	}
	if v, t, ok := x.cluster.Tenants.Ready(req.Tenant); ok {
		x.startRead(v, t, &req, options, w)
		return
	}
	go x.awaitTenantOfRead(req, options, w)
}

func (x *Executor) awaitTenantOfRead(req coord.ReadRequest, options protocol.ReadOptions, w coord.Waiter) {
	v, t, err := x.cluster.Tenants.Await(context.Background(), req.Tenant, req.Deadline)
	if err != nil {
		x.cluster.InFlight.End()
		w.Found(coord.ReadResult{}, err)
		return
	}
	x.startRead(v, t, &req, options, w)
}

// startRead does the same for a read.
func (x *Executor) startRead(v *cluster.View, t *coord.Tenant, req *coord.ReadRequest, options protocol.ReadOptions, w coord.Waiter) *operation {
	o := x.open(opRead, v, t, req.Key, req.Level, req.Deadline)
	o.waiter = w
	o.takeRead(req.Trace, options)
	o.start()
	return o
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
	if at := x.cluster.Clock.InstantOf(due); !due.IsZero() && at < o.deadline {
		o.limit = at
	}
	o.tenantID, o.key = t.ID, key
	o.route.keyspace, o.route.token, o.route.level = t.Keyspace, ring.KeyToken(t.ID, key), level
	*o.machine.Plan() = protocol.NewReplicaPlan(o.route.keyspace, key, o.route.token, level, min(o.limit, o.deadline))
	o.route.place(o.machine.Plan(), v, t.ReplicationFactor, kind, o.started)
	return o
}

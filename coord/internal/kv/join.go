package kv

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// Prepare starts the first phase of Paxos for a later update that joins req.Invites, and returns at once. req needs no
// function. Prepare only saves time: it does nothing if the key is busy, and its round ends without a change after a
// few round trips, or when any other update of the key arrives.
func (x *Executor) Prepare(req coord.UpdateRequest) {
	req.Uncharged = true
	req.Update = func(coord.State, time.Time) (coord.Mutation, any) { return coord.Mutation{}, nil }
	t := &protocol.UpdateRequest{Request: req, Gated: true, Callback: func(coord.UpdateResult, error) {}}
	v, tenant, ok := x.cluster.Tenants.Ready(context.Background(), req.Tenant)
	if !ok || x.admit() != nil {
		return
	}
	if first, _ := x.queue.Join(t); !first {
		x.cluster.InFlight.End()
		return
	}
	x.runBatch(v, tenant, []*protocol.UpdateRequest{t})
}

// offerNext offers the first request that waits for req's key to the running update, if that has an invitation.
func (x *Executor) offerNext(req *coord.UpdateRequest) {
	var host *operation
	x.queue.visit(req, func(l *line) {
		if len(l.waiting) > 0 {
			host = l.host
		}
	})
	if host != nil {
		host.takeNext()
	}
}

// takeNext lets the first waiting request join the update, if it is invited. Any waiting request opens the gate, so a
// gate never blocks the queue. The pooled operation may serve another request by now, for which the call is harmless.
func (o *operation) takeNext() {
	o.mu.Lock()
	if o.queued == nil {
		o.mu.Unlock()
		return
	}
	// A request must reach the same replicas and data as in a round of its own. Since the update began, the ring may
	// have changed, and the tenant may have been deleted or created again.
	v, t, ok := o.x.cluster.Tenants.Ready(context.Background(), o.tenantID)
	current := ok && o.fault == nil && t.Keyspace == o.route.keyspace && v.Topology.Epoch == o.update.Epoch
	now, awaited := o.x.cluster.Clock.Now(), false
	o.x.queue.visit(&o.queued.Request, func(l *line) {
		awaited = len(l.waiting) > 0
		if awaited && current && l.waiting[0].Check(t) == nil && o.update.Join(l.waiting[0], now) {
			o.meter.add(&l.waiting[0].Request)
			l.waiting = l.waiting[1:]
		}
	})
	if awaited {
		o.step(func() { o.update.OpenGate(now, &o.fx) })
	}
	o.dispatch()
}

package kv

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// takeFunctions notes the requests of an update whose functions may be costly. The caller holds mu.
func (o *operation) takeFunctions(requests []*protocol.UpdateRequest) {
	cost := 0
	for _, t := range requests {
		if t.Request.Scheduler != nil {
			o.inline, cost = requests, cost+t.Request.Cost
		}
	}
	if cost > coord.CheapBytes {
		o.moveAside()
	}
}

// moveAside makes the functions of an update wait for the tenant's turn. The functions then hold mu for long, so
// every later reply gets a goroutine, and the goroutines that finish the calls of all tenants never wait.
// The caller holds mu.
func (o *operation) moveAside() {
	for _, t := range o.inline {
		if t.Request.Scheduler != nil {
			t.Request.Update = scheduled(t.Request)
		}
	}
	o.inline = nil
	o.aside.Store(true)
}

// scheduled returns a function that runs the function of r through r.Scheduler.
func scheduled(r coord.UpdateRequest) coord.UpdateFunc {
	return func(found coord.State, now time.Time) (change coord.Mutation, response any) {
		work := func() { change, response = r.Update(found, now) }
		if err := r.Scheduler.Compute(context.Background(), r.Tenant, r.Deadline, len(found.Value), work); err != nil {
			return coord.Mutation{}, err
		}
		return change, response
	}
}

package entry

import (
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/leasewait"
	"github.com/pairdb/coordinator/rpc/limit"
)

// waiterBytes is how much of a tenant's memory share a request takes while waiting for a lease or following a lease.
const waiterBytes = 32 << 10

// Holders serves the requests that read, follow or wait for the holder of a lease. Holders is safe for concurrent use.
type Holders struct {
	gate *Gate
	hub  *leasewait.Hub
}

// Waiting returns how many requests are waiting for a lease or following a lease.
func (h *Holders) Waiting() int { return h.hub.Members() }

// Read returns a lease. The result is the zero value if nobody holds the lease.
func (h *Holders) Read(ctx context.Context, tenant, name string) (coord.LeaseState, error) {
	seen, err := h.read(ctx, tenant, name)
	return seen.LeaseState, err
}

func (h *Holders) read(ctx context.Context, tenant, name string) (leasewait.Sighting, error) {
	if err := checkLease(tenant, name, ""); err != nil {
		return leasewait.Sighting{}, err
	}
	pass, err := h.gate.limiter.Enter(tenant, 0, limit.Within(ctx, h.gate.opts.ReadTimeout))
	if err != nil {
		return leasewait.Sighting{}, err
	}
	seen, err := leaseSource{h.gate}.Read(ctx, leasewait.ID{Tenant: tenant, Name: name})
	h.gate.limiter.Leave(pass, 0, err)
	return seen, err
}

// Follow passes what Read returns to send: at once, when the holder, the token or the value changes, and at least
// every 15 s. Follow ends as Gate.Watch does.
func (h *Holders) Follow(ctx context.Context, tenant, name string, send func(coord.LeaseState) error) error {
	return h.gate.Traffic.UntilDrain(ctx, func(ctx context.Context) error {
		first, err := h.read(ctx, tenant, name)
		if err != nil {
			return err
		}
		free, err := h.reserve(tenant)
		if err != nil {
			return err
		}
		defer free()
		var sending sendTimer
		return sending.supervise(func() error {
			return h.hub.Follow(ctx, leasewait.ID{Tenant: tenant, Name: name}, first, func(l coord.LeaseState) error {
				h.gate.limiter.Charge(tenant, len(name)+len(l.Holder)+len(l.Value))
				sending.set(time.Now())
				defer sending.set(time.Time{})
				return send(l)
			})
		})
	})
}

// reserve counts a waiter or follower as the tenant's memory, until free is called. These requests get only the share
// for large values, so that the tenant's holders can still renew and release.
func (h *Holders) reserve(tenant string) (free func(), err error) {
	account := h.gate.limiter.Account(tenant)
	if !account.HasRoom(limit.Large + waiterBytes) {
		return nil, ErrNoMemory
	}
	account.Hold(waiterBytes)
	return func() { account.Hold(-waiterBytes) }, nil
}

// await calls attempt whenever it is the request's turn, until the holder has the lease or r.WaitMs have passed.
func (h *Holders) await(ctx context.Context, r *LeaseRequest, holder string, attempt func(context.Context) (Lease, error)) (Lease, error) {
	free, err := h.reserve(r.Tenant)
	if err != nil {
		return Lease{}, err
	}
	defer free()
	call, arrived := CallOf(ctx), time.Now()
	place, behind := h.hub.Join(leasewait.ID{Tenant: r.Tenant, Name: r.Name}, holder)
	defer place.Leave()
	if behind { // A request that makes no attempt must count against the tenant's rate too.
		pass, err := h.gate.limiter.Enter(r.Tenant, 0, arrived.Add(h.gate.opts.WriteTimeout))
		if err != nil {
			return Lease{}, err
		}
		h.gate.limiter.Leave(pass, 0, nil)
	}
	for end := arrived.Add(time.Duration(r.WaitMs) * time.Millisecond); ; {
		var other coord.LeaseState
		err := h.gate.Traffic.UntilDrain(ctx, func(ctx context.Context) (err error) {
			other, err = place.Wait(ctx, end)
			return err
		})
		call.Began = time.Now() // The latency of a request excludes the wait, which says nothing about the cluster.
		if err == nil {
			err = call.Caller.StillValid()
		}
		switch {
		case err != nil:
			return Lease{}, &coord.WriteError{Outcome: coord.NotApplied, Err: err}
		case other.Left > 0:
			return Lease{}, leaseHeld(other.Holder, other.Left)
		case !place.First() && time.Now().Before(end):
			// A holder that has just released the lease must not pass the line. After a failed read, the holder waits too.
			if seen, _ := h.read(ctx, r.Tenant, r.Name); seen.Holder != holder {
				place.Found(seen.Holder, seen.Left)
				continue
			}
		}
		// The attempt outlives the client, because only a lease that is known to be acquired can be given back.
		lease, err := attempt(context.WithoutCancel(ctx))
		lease.Waited = call.Began.Sub(arrived)
		switch held, _ := errors.AsType[*rejectedError](err); {
		case errors.Is(err, errLeaseHeld) && time.Now().Before(end):
			place.Found(held.holder, held.after)
			continue
		case err != nil:
			return Lease{}, err
		case ctx.Err() != nil:
			h.giveBack(context.WithoutCancel(ctx), r, lease)
			return Lease{}, ctx.Err()
		}
		place.Found(holder, lease.TTL)
		return lease, nil
	}
}

// giveBack releases a lease that was begun for a client that has left. A lease that has changed since then stays,
// because a retry of the client may have received the same lease from another coordinator.
func (h *Holders) giveBack(ctx context.Context, r *LeaseRequest, lease Lease) {
	// After a failure, the lease runs out by itself.
	_, _ = h.gate.updateLease(ctx, r, func(found coord.State, now time.Time) (coord.Mutation, any) {
		if found.Change != lease.began {
			return coord.Mutation{}, coord.LeaseResponse{}
		}
		return coord.ReleaseLease(lease.Token)(found, now)
	}, true)
}

// leaseSource implements leasewait.Source with the Gate's engine.
type leaseSource struct{ gate *Gate }

// Read runs a conditional operation that changes nothing, because a plain read does not tell the age of a lease.
// Concurrent reads share one round of Paxos.
func (s leaseSource) Read(ctx context.Context, id leasewait.ID) (seen leasewait.Sighting, err error) {
	done := make(chan error, 1)
	s.gate.engine().Transactions.StartUpdate(ctx, coord.UpdateRequest{
		Tenant: id.Tenant, Key: id.Name, Lease: true, NeedsValue: true, Deadline: limit.Within(ctx, s.gate.opts.ReadTimeout),
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) { return coord.Mutation{}, found },
	}, func(r coord.UpdateResult, err error) {
		if found, ok := r.Response.(coord.State); ok && err == nil {
			seen, err = leasewait.Sight(&found)
		}
		done <- err
	})
	err = <-done
	return seen, err
}

func (s leaseSource) Watch(ctx context.Context, req coord.WatchRequest, send func(coord.WatchUpdate) error) error {
	return s.gate.engine().Watch(ctx, req, send)
}

package lease

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/limit"
)

// These constants bound how long a lease lasts without a renewal.
const (
	minTTL     = 100 * time.Millisecond
	maxTTL     = 24 * time.Hour
	defaultTTL = 15 * time.Second
)

// maxWait limits how long a request waits for a lease. Proxies end responses that take longer.
const maxWait = time.Minute

// Request names a lease and a holder.
type Request struct {
	Tenant string
	Name   string
	Holder string // An empty Holder stands for a new random name.
	TTLms  int64  // TTLms is the lease's lifetime in milliseconds. 0 stands for defaultTTL.
	Token  int64  // Token is the fencing token of the lease to release or renew.
	Value  string // Value is published with the lease. A renewal without a Value keeps the lease's value.
	WaitMs int64  // WaitMs is how many milliseconds the request may wait for another holder's lease to end.

	// WaitedMs is how many milliseconds the caller has waited before this request, and decides its place in the line.
	WaitedMs uint64
	// WaitsAgain announces another request after WaitMs, for which the place is kept briefly.
	WaitsAgain bool
	// NoRoom, if not nil, is why the protocol cannot let the request wait. The request still gets a free lease.
	NoRoom error
}

// Lease describes an acquired lease, which lasts for TTL from the request's arrival plus Waited.
type Lease struct {
	Holder string
	Token  int64
	TTL    time.Duration
	Waited time.Duration

	began coord.ChangeID // began is the change that has begun the lease, or zero after a renewal.
}

func checkNames(tenant, name, holder string) error {
	return cmp.Or(check.Tenant(tenant), check.Text("name", name, 1, coord.MaxLeaseNameBytes),
		check.Text("holder", holder, 0, coord.MaxIDBytes))
}

// checkAcquire validates a request to acquire or renew a lease.
func (r *Request) checkAcquire() error {
	switch {
	case r.TTLms != 0 && (r.TTLms < minTTL.Milliseconds() || r.TTLms > maxTTL.Milliseconds()):
		return check.Invalid("ttl_ms is %d, want 0 (for %d), or %d to %d",
			r.TTLms, defaultTTL.Milliseconds(), minTTL.Milliseconds(), maxTTL.Milliseconds())
	case r.Token < 0:
		return check.Invalid("fencing_token is %d, want 0, or that of the lease to renew", r.Token)
	case r.Token > 0 && r.Holder == "":
		return check.Invalid("holder is empty, want that of the lease to renew")
	case r.WaitMs < 0 || r.WaitMs > maxWait.Milliseconds() || (r.WaitMs > 0 && r.Token > 0):
		return check.Invalid("wait_ms is %d, want 0 to %d, and 0 in a renewal", r.WaitMs, maxWait.Milliseconds())
	}
	return cmp.Or(checkNames(r.Tenant, r.Name, r.Holder), check.Text("value", r.Value, 0, coord.MaxLeaseValueBytes))
}

// Acquire acquires or renews a lease. A request with a fencing token only renews, and may bypass the tenant's
// rate limits (see limit.Limiter.EnterRenewal).
func (s *Service) Acquire(ctx context.Context, r *Request) (Lease, error) {
	if err := cmp.Or(r.checkAcquire(), s.opts.Permit(ctx, r.Tenant, r.Name, true)); err != nil {
		return Lease{}, err
	}
	holder := cmp.Or(r.Holder, s.opts.NewHolder())
	ttl := cmp.Or(time.Duration(r.TTLms)*time.Millisecond, defaultTTL)
	attempt := func(ctx context.Context) (Lease, error) {
		update := coord.RenewLease(holder, r.Value, r.Token, ttl)
		if r.Token == 0 {
			update = coord.AcquireLease(holder, r.Value, ttl)
			s.opts.Limiter.Prepare(r.Tenant, limit.Need{
				limit.Leases: int64(2*coord.HeadBytes + len(r.Name) + len(holder) + len(r.Value)),
			})
		}
		lease, err := s.update(ctx, r, update, r.Token > 0)
		lease.Holder = holder
		lease.TTL = ttl
		return lease, err
	}
	if r.WaitMs == 0 {
		return attempt(ctx)
	}
	free, noRoom := s.reserve(r.Tenant)
	if noRoom == nil {
		defer free()
		noRoom = r.NoRoom
	}
	if noRoom == nil {
		return s.await(ctx, r, holder, attempt)
	}
	lease, err := attempt(ctx)
	if errors.Is(err, ErrHeld) {
		err = noRoom
	}
	return lease, err
}

// Release ends the lease with r.Token. Releasing an ended lease succeeds, unless another holder has acquired the lease.
func (s *Service) Release(ctx context.Context, r *Request) error {
	if r.Token <= 0 {
		return check.Invalid("fencing_token is %d, want that of the lease", r.Token)
	}
	if err := checkNames(r.Tenant, r.Name, r.Holder); err != nil {
		return err
	}
	_, err := s.update(ctx, r, coord.ReleaseLease(r.Token), false)
	return err
}

// update runs an UpdateFunc on a lease. The result has the fencing token, but no holder and no times.
func (s *Service) update(ctx context.Context, r *Request, update coord.UpdateFunc, renewal bool) (Lease, error) {
	request := coord.UpdateRequest{Tenant: r.Tenant, Key: r.Name, Lease: true, Update: withToken(update)}
	result, err := s.opts.Update(ctx, request, renewal)
	if token, _ := result.Response.(int64); err != nil || token != 0 {
		return Lease{Token: token}, err
	}
	return Lease{Token: result.Change.Timestamp, began: result.Change}, nil
}

// withToken wraps update, and converts the coord.LeaseResponse into a fencing token or an error.
func withToken(update coord.UpdateFunc) coord.UpdateFunc {
	return func(found coord.State, now time.Time) (coord.Mutation, any) {
		mutation, response := update(found, now)
		switch a := response.(coord.LeaseResponse); {
		case a.Err != nil:
			return mutation, &coord.WriteError{Outcome: coord.NotApplied, Err: a.Err}
		case a.Ended:
			return mutation, ErrEnded
		case a.Left > 0:
			return mutation, heldBy(a.Holder, a.Left)
		default:
			return mutation, a.Token
		}
	}
}

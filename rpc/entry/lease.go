package entry

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/limit"
)

// These constants bound how long a lease lasts without a renewal.
const (
	minLease     = 100 * time.Millisecond
	maxLease     = 24 * time.Hour
	defaultLease = 15 * time.Second
)

// LeaseRequest names a lease and a holder.
type LeaseRequest struct {
	Tenant string
	Name   string
	Holder string // An empty Holder stands for a new random name.
	TTLms  int64  // TTLms is the lease's lifetime in milliseconds. 0 stands for defaultLease.
	Token  int64  // Token is the fencing token of the lease to release or renew.
}

// Lease is the fencing token and the lifetime of an acquired lease.
type Lease struct {
	Token int64
	TTL   time.Duration
}

// AcquireLease acquires or renews a lease. A request with a fencing token only renews, and may bypass the tenant's
// rate limits (see limit.Limiter.EnterRenewal).
func (g *Gate) AcquireLease(ctx context.Context, r *LeaseRequest) (Lease, error) {
	ttl := time.Duration(r.TTLms) * time.Millisecond
	switch {
	case r.TTLms == 0:
		ttl = defaultLease
	case r.TTLms < minLease.Milliseconds() || r.TTLms > maxLease.Milliseconds():
		return Lease{}, fmt.Errorf("%w: ttl_ms is %d, want 0 (for %d), or %d to %d",
			coord.ErrInvalidRequest, r.TTLms, defaultLease.Milliseconds(), minLease.Milliseconds(), maxLease.Milliseconds())
	}
	var update coord.UpdateFunc
	switch {
	case r.Token < 0:
		return Lease{}, fmt.Errorf("%w: fencing_token is %d, want 0, or that of the lease to renew", coord.ErrInvalidRequest, r.Token)
	case r.Token > 0 && r.Holder == "":
		return Lease{}, fmt.Errorf("%w: holder is empty, want that of the lease to renew", coord.ErrInvalidRequest)
	case r.Token > 0:
		update = coord.RenewLease(r.Holder, r.Token, ttl)
	case r.Holder == "":
		update = coord.AcquireLease(RandomID(), ttl)
	default:
		update = coord.AcquireLease(r.Holder, ttl)
	}
	if r.Token == 0 {
		g.limiter.Prepare(r.Tenant, limit.Need{limit.Records: int64(2*coord.HeadBytes + len(r.Name) + len(r.Holder))})
	}
	token, err := g.updateLease(ctx, r, update, r.Token > 0)
	return Lease{token, ttl}, err
}

// ReleaseLease ends the lease with r.Token. Releasing an ended lease succeeds, unless another holder has acquired the lease.
func (g *Gate) ReleaseLease(ctx context.Context, r *LeaseRequest) error {
	if r.Token <= 0 {
		return fmt.Errorf("%w: fencing_token is %d, want that of the lease", coord.ErrInvalidRequest, r.Token)
	}
	_, err := g.updateLease(ctx, r, coord.ReleaseLease(r.Token), false)
	return err
}

// Leases returns a page of the held leases. The token next is empty after the last page.
func (g *Gate) Leases(ctx context.Context, r Range, pageSize int32) (page coord.KeysPage, next string, err error) {
	return g.list(ctx, r, pageSize, true)
}

// updateLease runs an UpdateFunc on a lease, and returns the fencing token.
func (g *Gate) updateLease(ctx context.Context, r *LeaseRequest, update coord.UpdateFunc, renewal bool) (token int64, err error) {
	err = cmp.Or(check.Tenant(r.Tenant), check.Text("name", r.Name, 1, coord.MaxLeaseNameBytes), check.Text("holder", r.Holder, 0, coord.MaxIDBytes))
	b := g.block(ctx)
	defer b.release()
	b.Method = WriteKey
	request := coord.UpdateRequest{
		Tenant: r.Tenant, Key: r.Name, Lease: true, NeedsValue: true,
		Update: g.Checker.withinLimits(r.Tenant, coord.LeaseKey(r.Name), leaseUpdate(update)),
		Level:  coord.Quorum, Deadline: b.Began.Add(g.opts.WriteTimeout),
	}
	g.startUpdate(ctx, &b.Operation, &KeyRequest{Tenant: r.Tenant, Key: r.Name, SkipQuota: true, renewsLease: renewal}, request, "", b, err)
	err = b.wait()
	return cmp.Or(b.Number, b.Write.Change.Timestamp), err
}

// leaseUpdate wraps update, and converts the coord.LeaseResponse into a fencing token or an error.
func leaseUpdate(update coord.UpdateFunc) coord.UpdateFunc {
	return func(found coord.State, now time.Time) (coord.Mutation, any) {
		mutation, response := update(found, now)
		switch a := response.(coord.LeaseResponse); {
		case a.Err != nil:
			return mutation, &coord.WriteError{Outcome: coord.NotApplied, Err: a.Err}
		case a.Ended:
			return mutation, &rejectedError{kind: errConditionNotMet, text: "the lease with this token has expired or was released"}
		case a.Left > 0:
			after := max(a.Left, time.Millisecond)
			return mutation, &rejectedError{
				kind: errLeaseHeld, holder: a.Holder, after: after,
				text: fmt.Sprintf("another holder has it for %v, unless it renews it", after.Round(time.Millisecond)),
			}
		default:
			return mutation, a.Token
		}
	}
}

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

// maxLeaseWait limits how long a request waits for a lease. Proxies end responses that take longer.
const maxLeaseWait = time.Minute

// LeaseRequest names a lease and a holder.
type LeaseRequest struct {
	Tenant string
	Name   string
	Holder string // An empty Holder stands for a new random name.
	TTLms  int64  // TTLms is the lease's lifetime in milliseconds. 0 stands for defaultLease.
	Token  int64  // Token is the fencing token of the lease to release or renew.
	Value  string // Value is published with the lease. A renewal without a Value keeps the lease's value.
	WaitMs int64  // WaitMs is how many milliseconds the request may wait for another holder's lease to end.
}

// Lease describes an acquired lease, which lasts for TTL from the request's arrival plus Waited.
type Lease struct {
	Holder string
	Token  int64
	TTL    time.Duration
	Waited time.Duration

	began coord.ChangeID // began is the change that has begun the lease, or zero after a renewal.
}

func checkLease(tenant, name, holder string) error {
	return cmp.Or(check.Tenant(tenant), check.Text("name", name, 1, coord.MaxLeaseNameBytes), check.Text("holder", holder, 0, coord.MaxIDBytes))
}

// checkAcquire validates a request to acquire or renew a lease.
func (r *LeaseRequest) checkAcquire() error {
	switch {
	case r.TTLms != 0 && (r.TTLms < minLease.Milliseconds() || r.TTLms > maxLease.Milliseconds()):
		return check.Invalid("ttl_ms is %d, want 0 (for %d), or %d to %d",
			r.TTLms, defaultLease.Milliseconds(), minLease.Milliseconds(), maxLease.Milliseconds())
	case r.Token < 0:
		return check.Invalid("fencing_token is %d, want 0, or that of the lease to renew", r.Token)
	case r.Token > 0 && r.Holder == "":
		return check.Invalid("holder is empty, want that of the lease to renew")
	case r.WaitMs < 0 || r.WaitMs > maxLeaseWait.Milliseconds() || r.WaitMs > 0 && r.Token > 0:
		return check.Invalid("wait_ms is %d, want 0 to %d, and 0 in a renewal", r.WaitMs, maxLeaseWait.Milliseconds())
	}
	return cmp.Or(checkLease(r.Tenant, r.Name, r.Holder), check.Text("value", r.Value, 0, coord.MaxLeaseValueBytes))
}

// AcquireLease acquires or renews a lease. A request with a fencing token only renews, and may bypass the tenant's
// rate limits (see limit.Limiter.EnterRenewal).
func (g *Gate) AcquireLease(ctx context.Context, r *LeaseRequest) (Lease, error) {
	if err := r.checkAcquire(); err != nil {
		return Lease{}, err
	}
	if version := g.engine().ClusterVersion; r.Value != "" && version != nil && version() == 0 {
		return Lease{}, &coord.WriteError{Outcome: coord.NotApplied, Err: coord.ErrNotFounded}
	} else if r.Value != "" && (version == nil || version() < coord.ClusterVersion2) {
		return Lease{}, &coord.WriteError{Outcome: coord.NotApplied, Err: fmt.Errorf(
			"%w: the value of a lease needs cluster version %d; an operator must run: coordinator upgrade finish", coord.ErrUpgradeUnfinished, coord.ClusterVersion2)}
	}
	holder, ttl := cmp.Or(r.Holder, RandomID()), cmp.Or(time.Duration(r.TTLms)*time.Millisecond, defaultLease)
	attempt := func(ctx context.Context) (Lease, error) {
		update := coord.RenewLease(holder, r.Value, r.Token, ttl)
		if r.Token == 0 {
			update = coord.AcquireLease(holder, r.Value, ttl)
			g.limiter.Prepare(r.Tenant, limit.Need{limit.Records: int64(2*coord.HeadBytes + len(r.Name) + len(holder) + len(r.Value))})
		}
		lease, err := g.updateLease(ctx, r, update, r.Token > 0)
		lease.Holder, lease.TTL = holder, ttl
		return lease, err
	}
	if r.WaitMs == 0 {
		return attempt(ctx)
	}
	return g.Holders.await(ctx, r, holder, attempt)
}

// ReleaseLease ends the lease with r.Token. Releasing an ended lease succeeds, unless another holder has acquired the lease.
func (g *Gate) ReleaseLease(ctx context.Context, r *LeaseRequest) error {
	if r.Token <= 0 {
		return check.Invalid("fencing_token is %d, want that of the lease", r.Token)
	}
	_, err := g.updateLease(ctx, r, coord.ReleaseLease(r.Token), false)
	return err
}

// updateLease runs an UpdateFunc on a lease. The result has the fencing token, but no holder and no times.
func (g *Gate) updateLease(ctx context.Context, r *LeaseRequest, update coord.UpdateFunc, renewal bool) (Lease, error) {
	b := g.block(ctx)
	defer b.release()
	b.Method = WriteKey
	request := coord.UpdateRequest{
		Tenant: r.Tenant, Key: r.Name, Lease: true, NeedsValue: true,
		Update: g.Checker.withinLimits(r.Tenant, coord.LeaseKey(r.Name), "", leaseUpdate(update)),
		Level:  coord.Quorum, Deadline: b.Began.Add(g.opts.WriteTimeout),
	}
	g.startUpdate(ctx, &b.Operation, &KeyRequest{Tenant: r.Tenant, Key: r.Name, SkipQuota: true, renewsLease: renewal}, request, "", b, checkLease(r.Tenant, r.Name, r.Holder))
	if err := b.wait(); err != nil || b.Number != 0 {
		return Lease{Token: b.Number}, err
	}
	return Lease{Token: b.Write.Change.Timestamp, began: b.Write.Change}, nil
}

// leaseHeld returns the error for a lease that another holder has for the given time.
func leaseHeld(holder string, left time.Duration) error {
	after := max(left, time.Millisecond)
	return &rejectedError{
		kind: errLeaseHeld, holder: holder, after: after,
		text: fmt.Sprintf("another holder has it for %v, unless it renews it", after.Round(time.Millisecond)),
	}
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
			return mutation, leaseHeld(a.Holder, a.Left)
		default:
			return mutation, a.Token
		}
	}
}

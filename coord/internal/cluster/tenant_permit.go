package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/maypok86/otter/v2"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/coord/internal/catalog"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// Permit says whether a client may change a tenant's keys. Every write, update and transaction begins with one.
//
// The invariant: a write at quorum is acknowledged only within the write timeout after the end of a lease under which
// the tenant was not frozen. Tenants.SetTenant outwaits both. The time that Tenants.extend adds is no such lease.
// Likewise, a View that is loaded after a Permit with a lease has every unique index whose declaration waits no longer.
type Permit struct {
	View   *View
	Tenant *coord.Tenant
	// Refusal is why clients may not change keys, or nil. The tenant is frozen, or nobody confirms that it is not.
	Refusal error
	// LeaseEnd is the latest start of the write timeout. It is after the request for the Permit, or 0 without a limit.
	LeaseEnd protocol.Instant
}

var errUnconfirmed = fmt.Errorf("%w: neither the metadata store nor a majority of the storage nodes confirms "+
	"that the tenant accepts writes", coord.ErrNoQuorum)

// refusalOf returns coord.ErrTenantFrozen for a frozen tenant, or nil.
func refusalOf(tenant *coord.Tenant) error {
	if !tenant.Frozen {
		return nil
	}
	return fmt.Errorf("%w: %q can only be read, until: coordinator tenant set %s -frozen=false",
		coord.ErrTenantFrozen, tenant.ID, tenant.ID)
}

// withLease returns a cached tenant, or nil, and the end of the lease that a poll or a load has given to it.
func (t *Tenants) withLease(id string) (*cachedTenant, protocol.Instant) {
	// A poll drops changed tenants before it renews the lease. In the other order, a dropped tenant could get it.
	polled := protocol.Instant(t.leasedUntil.Load())
	cached, have := t.cache.GetIfPresent(id)
	if !have {
		return nil, 0
	}
	return cached, max(polled, cached.confirmedUntil)
}

// Permit is Ready for a change of keys. Without needsLease, an outdated tenant may decide.
// If Permit reports false, AwaitPermit has the result.
func (t *Tenants) Permit(ctx context.Context, id string, needsLease bool) (Permit, bool) {
	cached, leaseEnd := t.withLease(id)
	now := t.clock.Now()
	if cached == nil || !t.freshAt(cached, now) || (needsLease && now >= leaseEnd) {
		return Permit{}, false
	}
	t.onLookup(true)

	p := Permit{View: t.view.Load(), Tenant: cached.tenant, Refusal: refusalOf(cached.tenant)}
	if needsLease {
		p.LeaseEnd = leaseEnd
	}
	return p, p.View.Serves(p.Tenant) && guard.Of(ctx).Check(p.Tenant) == nil
}

// AwaitPermit is Await for a change of keys. It waits as long for the confirmation of a lease as a write would wait for
// its replicas.
func (t *Tenants) AwaitPermit(ctx context.Context, id string, needsLease bool, due time.Time) (Permit, error) {
	asked := t.clock.Now()
	p, err := t.unconfirmedPermit(ctx, id, due)
	if err != nil || !needsLease || p.Refusal != nil {
		return p, err
	}

	patience := t.options.OperationTimeout
	if !due.IsZero() {
		patience = min(patience, time.Until(due)-protocol.ResponseMargin)
	}
	p.LeaseEnd, p.Refusal = t.confirmWritable(ctx, id, asked, patience)
	return p, nil
}

// ResolvePermit returns a Permit under a lease for a transaction, and waits if necessary. The wait leaves half of the
// time until due, the transaction's deadline, because a transaction can still read after a refusal.
func (t *Tenants) ResolvePermit(ctx context.Context, id string, due time.Time) (Permit, error) {
	if p, ok := t.Permit(ctx, id, true); ok {
		return p, nil
	}
	ctx, cancel := context.WithDeadline(ctx, due)
	defer cancel()

	asked := t.clock.Now()
	p, err := t.unconfirmedPermit(ctx, id, time.Time{})
	if err != nil || p.Refusal != nil {
		return p, err
	}

	patience := min(t.options.OperationTimeout, time.Until(due)/2)
	p.LeaseEnd, p.Refusal = t.confirmWritable(ctx, id, asked, patience)
	return p, nil
}

// unconfirmedPermit returns a Permit without a lease, from a tenant that may be outdated.
func (t *Tenants) unconfirmedPermit(ctx context.Context, id string, due time.Time) (Permit, error) {
	v, tenant, err := t.Await(ctx, id, due)
	if err != nil {
		return Permit{}, err
	}
	return Permit{View: v, Tenant: tenant, Refusal: refusalOf(tenant)}, nil
}

// confirmWritable returns the end of a lease on a tenant that lasts beyond asked, and the refusal of writes, if any.
// Like a write, it waits for silent nodes until its patience ends, and for unreachable ones for protocol.RetryLimit.
func (t *Tenants) confirmWritable(
	ctx context.Context, id string, asked protocol.Instant, patience time.Duration,
) (protocol.Instant, error) {
	waiting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()

	for paused := time.Duration(0); ; {
		// An attempt is short, because it may have joined calls that an outage has swallowed. The calls go on, so
		// a later attempt profits from them if they were only slow.
		attempt, cancel := context.WithTimeout(waiting, catalog.RenewalInterval)
		tenant, leaseEnd, err := t.leaseBeyond(attempt, id, asked)
		silent := attempt.Err() != nil
		cancel()
		switch {
		case err == nil:
			return leaseEnd, refusalOf(tenant)
		case errors.Is(err, coord.ErrTenantNotFound), paused >= protocol.RetryLimit:
			return 0, err
		case !silent:
			backoff.Sleep(waiting, protocol.PollMax)
			paused += protocol.PollMax
		}

		if ctx.Err() != nil {
			return 0, AbandonError(ctx)
		}
		if waiting.Err() != nil {
			return 0, err
		}
	}
}

// leaseBeyond makes one attempt to get a tenant with a lease that lasts beyond asked, and returns the lease's end.
func (t *Tenants) leaseBeyond(
	ctx context.Context, id string, asked protocol.Instant,
) (*coord.Tenant, protocol.Instant, error) {
	if err := t.awaitContact(ctx); err != nil {
		return nil, 0, err
	}
	if cached, leaseEnd := t.withLease(id); cached != nil && leaseEnd > asked {
		return cached.tenant, leaseEnd, nil
	}

	select {
	case r := <-t.reload(ctx, id):
		if errors.Is(r.Err, otter.ErrNotFound) {
			return nil, 0, fmt.Errorf("%w: %q", coord.ErrTenantNotFound, id)
		}
		if r.Err == nil && r.Value.confirmedUntil > asked {
			return r.Value.tenant, r.Value.confirmedUntil, nil
		}
	case <-ctx.Done():
	}
	return nil, 0, errUnconfirmed
}

// awaitContact asks the storage nodes, if none was heard for so long that a load would give little or no lease.
func (t *Tenants) awaitContact(ctx context.Context) error {
	last, renewed := t.catalog.LastContact()
	if time.Since(last) < max(t.options.OperationTimeout, t.lease()) {
		return nil
	}
	select {
	case <-renewed: // A poll or another renewal was faster.
		return nil
	case r := <-t.catalog.RenewContact(t.life, t.options.OperationTimeout/2): // The write needs the other half.
		if r.Err != nil {
			return fmt.Errorf("no storage node confirms that the tenant accepts writes: %w", r.Err)
		}
		return nil
	case <-ctx.Done():
		return errUnconfirmed
	}
}

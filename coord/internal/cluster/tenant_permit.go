package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/maypok86/otter/v2"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// Permit says whether a client may change a tenant's keys. Every write, update and transaction begins with one.
//
// The invariant: a write at quorum is acknowledged only within the write timeout after the end of a lease under which
// the tenant was not frozen. Tenants.SetTenant outwaits both. The time that Tenants.extend adds is no such lease.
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

// AwaitPermit is Await for a change of keys.
func (t *Tenants) AwaitPermit(ctx context.Context, id string, needsLease bool, due time.Time) (Permit, error) {
	asked := t.clock.Now()
	v, tenant, err := t.Await(ctx, id, due)
	if err != nil {
		return Permit{}, err
	}
	p := Permit{View: v, Tenant: tenant, Refusal: refusalOf(tenant)}
	if !needsLease || p.Refusal != nil {
		return p, nil
	}

	if !due.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, due)
		defer cancel()
	}
	p.LeaseEnd, p.Refusal = t.confirmWritable(ctx, id, asked)
	return p, nil
}

// ResolvePermit returns a Permit under a lease, and waits if necessary.
func (t *Tenants) ResolvePermit(ctx context.Context, id string) (Permit, error) {
	if p, ok := t.Permit(ctx, id, true); ok {
		return p, nil
	}
	return t.AwaitPermit(ctx, id, true, time.Time{})
}

// confirmWritable returns the end of a lease on a tenant that lasts beyond asked, and the refusal of writes, if any.
func (t *Tenants) confirmWritable(ctx context.Context, id string, asked protocol.Instant) (protocol.Instant, error) {
	if err := t.awaitContact(ctx); err != nil {
		return 0, err
	}
	giveUp := time.After(tenantLoadTimeout)

	// The first try may join a load from before a pause or an outage.
	for range 2 {
		if cached, leaseEnd := t.withLease(id); cached != nil && leaseEnd > asked {
			return leaseEnd, refusalOf(cached.tenant)
		}
		select {
		case r := <-t.reload(ctx, id):
			if errors.Is(r.Err, otter.ErrNotFound) {
				return 0, fmt.Errorf("%w: %q", coord.ErrTenantNotFound, id)
			}
			if r.Err == nil && r.Value.confirmedUntil > asked {
				return r.Value.confirmedUntil, refusalOf(r.Value.tenant)
			}
		case <-giveUp:
			return 0, errUnconfirmed
		case <-ctx.Done():
			return 0, AbandonError(ctx)
		}
	}
	return 0, errUnconfirmed
}

// awaitContact asks the storage nodes, if none was heard for so long that a load would give little or no lease.
func (t *Tenants) awaitContact(ctx context.Context) error {
	last, renewed := t.catalog.LastContact()
	if time.Since(last) < max(t.options.OperationTimeout, t.lease()) {
		return nil
	}
	select {
	case <-renewed: // A poll can overtake a renewal that began during an outage.
		return nil
	case r := <-t.catalog.RenewContact(t.life, t.options.OperationTimeout/2): // The write needs the other half.
		if r.Err != nil {
			return fmt.Errorf("no storage node confirms that the tenant accepts writes: %w", r.Err)
		}
		return nil
	case <-ctx.Done():
		return AbandonError(ctx)
	}
}

package cluster

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/catalog"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// pollTime is how long a poll of the nodes may take before the lease of the previous poll ends.
const pollTime = 400 * time.Millisecond

// lease returns how long cached tenants stay fresh after the start of a poll of the nodes, or of their own load.
// A change outwaits the leases of all coordinators, and so needs no message to any (Gray and Cheriton, 1989).
func (t *Tenants) lease() time.Duration {
	return catalog.PollInterval(len(t.view.Load().Topology.Nodes)) + pollTime
}

func (t *Tenants) leased(c *cachedTenant, now protocol.Instant) bool {
	return int64(now) < max(c.leasedUntil.Load(), t.leasedUntil.Load())
}

func (t *Tenants) renewLease(pollTook time.Duration) {
	t.leasedUntil.Store(int64(t.clock.Now().Add(t.lease() - pollTook)))
}

// publish ends a change of a tenant. After a success, it returns only when every coordinator that can load the tenant
// obeys the change. The wait ignores the caller's deadline, because an error would hide the success.
func (t *Tenants) publish(ctx context.Context, id string, failure error) error {
	t.cache.Invalidate(id) // The change may take effect in spite of an error.
	if failure == nil {
		t.AwaitCoordinators(ctx)
	}
	return failure
}

// AwaitCoordinators waits until every coordinator that reaches the nodes has polled them for the changes so far.
func (t *Tenants) AwaitCoordinators(ctx context.Context) {
	if !t.Alone(ctx) {
		backoff.Sleep(t.life, t.lease()+coord.LimitsDelay)
	}
}

// PermitLife returns how long after a change of the catalog a write can still be acknowledged that has missed it.
func (t *Tenants) PermitLife() time.Duration {
	return t.lease() + coord.LimitsDelay + t.options.OperationTimeout
}

// topologyLease returns until when the View has every change that anybody has outwaited, as far as that matters for a
// load which began at an instant. A load reads only its tenant, but a Permit also vouches for the unique indexes.
func (t *Tenants) topologyLease(ctx context.Context, began protocol.Instant) protocol.Instant {
	if polled := protocol.Instant(t.leasedUntil.Load()); polled > began {
		return polled
	}
	if t.catalog.Reader().RefreshTopology(ctx, t.refreshView) != nil {
		return 0
	}
	return began.Add(t.lease())
}

// Alone reports whether no other coordinator runs. A remote store does not list those that cannot reach it.
func (t *Tenants) Alone(ctx context.Context) bool {
	if t.options.RemoteStore {
		return false
	}
	running, err := t.options.Metadata.Coordinators(ctx)
	return err == nil && len(running) <= 1
}

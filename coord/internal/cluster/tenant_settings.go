package cluster

import (
	"context"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

// SetTenant changes a tenant's settings for all coordinators, and returns the changed tenant, or ErrTenantNotFound.
// A freeze returns only when no write can be acknowledged any more, whatever the deadline of ctx.
func (t *Tenants) SetTenant(ctx context.Context, id string, change coord.SettingsChange) (coord.Tenant, error) {
	if err := t.checkSettings(ctx); err != nil {
		return coord.Tenant{}, err
	}
	tenant, err := t.catalog.SetTenant(ctx, id, change)
	freezes := change.Frozen != nil && *change.Frozen
	if err != nil || !freezes {
		return tenant, t.publish(ctx, id, err)
	}

	// A tenant that was frozen already needs the wait too, because the earlier command may have been interrupted.
	t.cache.Invalidate(id)
	waited := backoff.Sleep(t.life, t.lease()+coord.LimitsDelay+t.options.OperationTimeout)
	if !waited {
		return coord.Tenant{}, fmt.Errorf("%w: tenant %q may still have writes in progress; freeze it again",
			coord.ErrShuttingDown, id)
	}
	return tenant, nil
}

// checkSettings refuses settings while a process of release 0.3.0 may run, which would ignore them.
func (t *Tenants) checkSettings(ctx context.Context) error {
	if t.view.Load().Topology.ClusterVersion() >= coord.ClusterVersion4 {
		return nil
	}
	if err := t.refreshView(ctx); err != nil { // Another coordinator may just have finished the upgrade.
		return err
	}
	if version := t.view.Load().Topology.ClusterVersion(); version < coord.ClusterVersion4 {
		return fmt.Errorf("%w: frozen and audit need cluster version %d, and the cluster has version %d; "+
			"once all processes are upgraded to 0.4.0, run: coordinator upgrade finish",
			coord.ErrUpgradeUnfinished, coord.ClusterVersion4, version)
	}
	return nil
}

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
	tenant, err := t.catalog.SetTenant(ctx, id, change)
	freezes := change.Frozen != nil && *change.Frozen
	if err != nil || !freezes {
		return tenant, t.publish(ctx, id, err)
	}

	// A tenant that was frozen already needs the wait too, because the earlier command may have been interrupted.
	t.cache.Invalidate(id)
	waited := backoff.Sleep(t.life, t.PermitLife())
	if !waited {
		return coord.Tenant{}, fmt.Errorf("%w: tenant %q may still have writes in progress; freeze it again",
			coord.ErrShuttingDown, id)
	}
	return tenant, nil
}

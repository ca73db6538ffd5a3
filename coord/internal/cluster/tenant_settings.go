package cluster

import (
	"context"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

// SetTenant changes a tenant's settings for all coordinators, and returns the changed tenant, or ErrTenantNotFound.
// Freezing and closing return only when no write can be acknowledged any more, whatever the deadline of ctx.
func (t *Tenants) SetTenant(ctx context.Context, id string, change coord.SettingsChange) (coord.Tenant, error) {
	if p := change.Undone; p != nil {
		until := t.clock.Wall().Add(t.options.IdempotencyTTL)
		change.Undone = &coord.UndonePeriod{From: p.From, To: p.To, Until: until.UnixNano()}
	}
	if t.view.Load().Topology.ClusterVersion() < coord.ClusterVersion9 {
		change.BegunUndo = "" // A node of the previous release would drop it, and so differ from the store.
	}

	tenant, err := t.catalog.SetTenant(ctx, id, change)
	stopsWrites := isSet(change.Frozen) || isSet(change.Closed)
	if err != nil || !stopsWrites {
		return tenant, t.publish(ctx, id, err)
	}

	// A tenant that had the setting already needs the wait too, because the earlier command may have been interrupted.
	t.cache.Invalidate(id)
	waited := backoff.Sleep(t.life, t.PermitLife())
	if !waited {
		return coord.Tenant{}, fmt.Errorf("%w: tenant %q may still have writes in progress; repeat the command",
			coord.ErrShuttingDown, id)
	}
	return tenant, nil
}

func isSet(setting *bool) bool { return setting != nil && *setting }

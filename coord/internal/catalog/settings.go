package catalog

import (
	"context"

	"github.com/pairdb/coordinator/coord"
)

// SetTenant changes a tenant's settings in the store, and replicates the record to a majority of the nodes.
func (c *Catalog) SetTenant(ctx context.Context, id string, change coord.SettingsChange) (t coord.Tenant, err error) {
	err = c.changeTenant(ctx, id, func() (err error) {
		t, err = c.fence.SetTenant(ctx, id, change)
		return err
	})
	return t, err
}

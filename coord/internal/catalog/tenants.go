package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// usableTenant is Reader.UsableTenant with the metadata store. The error is a *coord.QuorumError if no node responds,
// or if the store lacks the tenant and no majority confirms the absence.
func (c *Catalog) usableTenant(ctx context.Context, id string) (coord.Tenant, error) {
	for range maxSteps {
		seen, trusted := c.memory.tenant(id)
		t, err := c.fence.Tenant(ctx, id)
		if err != nil && !errors.Is(err, coord.ErrTenantNotFound) {
			return t, err
		}
		if trusted && describes(seen, &t) {
			if err != nil && c.memory.dueForCheck() {
				// Another store may have taken the cluster over, and created the tenant.
				// An idle coordinator would not know.
				_, failed := c.compare(ctx, onlyTopology, brief)
				err = cmp.Or(failed, err)
			}
			return t, err
		}
		r, failed := c.compareAndCommit(ctx, id, brief)
		if failed == nil {
			failed = c.leads.checkFounded(&r.stored.topology)
		}
		if failed != nil {
			return coord.Tenant{}, failed
		}
		have, need := r.count(&r.stored.topology, false, succeeded)
		if have < need {
			c.Compare() // Catalog.Run keeps comparing the tenant records with the nodes until a majority responds.
		}
		if have < need && (have == 0 || err != nil) {
			return coord.Tenant{}, r.shortfall(have, need)
		}
		if describes(r.stored.tenants[id], &t) && (err != nil || t.AsOf >= r.stored.topology.TenantsEpoch) {
			return t, err
		}
	}
	return coord.Tenant{}, fmt.Errorf("%w: tenant %q changed %d times while it was read",
		coord.ErrMetadataUnavailable, id, maxSteps)
}

// Tenant reads a tenant from the metadata store only.
func (c *Catalog) Tenant(ctx context.Context, id string) (coord.Tenant, error) {
	return c.fence.Tenant(ctx, id)
}

// storedTenant is Reader.Tenant with the metadata store. A tenant without any record, or with an older one than is
// remembered, is left to usableTenant, because the store may have been lost or gone back in time.
func (c *Catalog) storedTenant(ctx context.Context, id string) (coord.Tenant, error) {
	seen, _ := c.memory.tenant(id)
	t, err := c.fence.Tenant(ctx, id)
	if err == nil && seen.After(t.Record()) {
		return c.usableTenant(ctx, id)
	}
	if !errors.Is(err, coord.ErrTenantNotFound) {
		return t, err
	}
	if records, failed := (scope{tenant: id}).list(ctx, c.fence.TenantRecords); failed != nil || records[id].Deleted {
		return t, cmp.Or(failed, err)
	}
	return c.usableTenant(ctx, id)
}

// dueForCheck returns true at most once a second, which limits what requests for unknown tenants cost the nodes.
func (m *memory) dueForCheck() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	due := time.Since(m.checked) >= time.Second
	if due {
		m.checked = time.Now()
	}
	return due
}

// describes reports whether a record agrees with a tenant. A zero t stands for a tenant that was not found.
func describes(r coord.TenantRecord, t *coord.Tenant) bool {
	if t.ID == "" {
		return r.ID == "" || r.Deleted
	}
	return r == t.Record()
}

// tenant returns the remembered record of a tenant, and whether a majority of the nodes is known to agree. Once all
// records have been compared with the nodes, the absence of an id that was never used is trusted too.
func (m *memory) tenant(id string) (r coord.TenantRecord, trusted bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r = m.seen.tenants[id]
	replicated, used := m.replicated[id]
	return r, replicated || (!used && r.ID == "" && m.complete)
}

// KnownDeleted reports whether the deletion of a keyspace's tenant is remembered, without I/O.
func (c *Catalog) KnownDeleted(keyspace string) bool {
	seen, _ := c.memory.tenant(coord.TenantOfKeyspace(keyspace))
	return seen.Deletes(keyspace)
}

// UnrecordedFactor is the replication factor that is assumed for a keyspace without a tenant record.
const UnrecordedFactor = 3

// ReplicationFactors returns the replication factors in use, in ascending order. The result includes
// UnrecordedFactor while the nodes hold keyspaces without a tenant record.
func (c *Catalog) ReplicationFactors(ctx context.Context) ([]int, error) {
	factors, err := c.fence.ReplicationFactors(ctx)
	at, found := slices.BinarySearch(factors, UnrecordedFactor)
	if err == nil && !found && len(c.Stats().Unrecorded) > 0 {
		factors = slices.Insert(factors, at, UnrecordedFactor)
	}
	return factors, err
}

// KnownFactors returns the replication factors of the remembered tenants in ascending order, without I/O.
func (c *Catalog) KnownFactors() []int {
	c.memory.mu.Lock()
	defer c.memory.mu.Unlock()
	return slices.Sorted(maps.Keys(c.memory.index.factors))
}

// KnownQuotas is like KnownTenants, for only the tenants with a storage quota of their own.
func (c *Catalog) KnownQuotas() []coord.TenantRecord {
	c.memory.mu.Lock()
	defer c.memory.mu.Unlock()
	return slices.Collect(maps.Values(c.memory.index.quotas))
}

// KnownTenants returns the records of the remembered tenants that are not deleted, in any order, without I/O.
func (c *Catalog) KnownTenants() (tenants []coord.TenantRecord) {
	c.memory.mu.Lock()
	defer c.memory.mu.Unlock()
	for _, r := range c.memory.seen.tenants {
		if r.ID != "" && !r.Deleted {
			tenants = append(tenants, r)
		}
	}
	return tenants
}

// CreateTenant creates a tenant in the store, and replicates the record to a majority of the nodes.
// An error from admit, which gets the new tenant's keyspace, prevents the creation.
func (c *Catalog) CreateTenant(
	ctx context.Context, spec coord.TenantSpec, epoch uint64, admit func(keyspace string) error,
) (t coord.Tenant, err error) {
	err = c.changeTenant(ctx, spec.ID, func() (err error) {
		if last, _ := c.memory.tenant(spec.ID); last.ID == "" || last.Deleted {
			if err := admit(coord.TenantKeyspace(spec.ID, last.Deletions())); err != nil {
				return err
			}
		}
		t, err = c.fence.CreateTenant(ctx, spec, epoch)
		return err
	})
	if err != nil {
		return coord.Tenant{}, err
	}
	return c.committed(t)
}

// SetTenantLimits changes a tenant's limits in the store, and replicates the record to a majority of the nodes.
func (c *Catalog) SetTenantLimits(
	ctx context.Context, id string, change coord.LimitsChange,
) (t coord.Tenant, err error) {
	err = c.changeTenant(ctx, id, func() (err error) {
		t, err = c.fence.SetTenantLimits(ctx, id, change)
		return err
	})
	return t, err
}

// DeleteTenant deletes a tenant in the store, and replicates the deletion to a majority of the nodes.
func (c *Catalog) DeleteTenant(ctx context.Context, id string) error {
	return c.changeTenant(ctx, id, func() error { return c.fence.DeleteTenant(ctx, id) })
}

// changeTenant calls change between two exchanges with a majority of the storage nodes. The first exchange shows that
// the metadata store has the tenant's latest record, and the second replicates the new record.
func (c *Catalog) changeTenant(ctx context.Context, id string, change func() error) error {
	if err := c.Settle(ctx, id); err != nil {
		return err
	}
	if err := change(); err != nil {
		return err
	}
	if err := c.Settle(ctx, id); err != nil {
		c.Compare()
		return fmt.Errorf("the record %q was changed, but too few storage nodes know it yet: %w", id, err)
	}
	return nil
}

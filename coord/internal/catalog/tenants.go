package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// UsableTenant returns a tenant whose keys may be read and written: the storage nodes have the tenant's record,
// and no node that responded has a later record. The error is a *coord.QuorumError if no node responds, or if the
// store lacks the tenant and no majority confirms the absence.
func (c *Catalog) UsableTenant(ctx context.Context, id string) (coord.Tenant, error) {
	for range maxSteps {
		seen, trusted := c.memory.tenant(id)
		t, err := c.Metadata.Tenant(ctx, id)
		if err != nil && !errors.Is(err, coord.ErrTenantNotFound) {
			return t, err
		}
		if trusted && describes(seen, &t) {
			return t, err
		}
		r, failed := c.compare(ctx, scope{tenant: id}, brief)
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
	return coord.Tenant{}, fmt.Errorf("%w: tenant %q changed %d times while it was read", coord.ErrMetadataUnavailable, id, maxSteps)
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
	return r, replicated || !used && r.ID == "" && m.complete
}

// Record returns the record of a keyspace's tenant id, or the zero record. Record does no I/O if
// the keyspace is known to be deleted.
func (c *Catalog) Record(ctx context.Context, keyspace string) (coord.TenantRecord, error) {
	id := coord.TenantOfKeyspace(keyspace)
	if seen, _ := c.memory.tenant(id); seen.Deletes(keyspace) {
		return seen, nil
	}
	stored, err := scope{tenant: id}.list(ctx, c.Metadata.TenantRecords)
	return stored[id], err
}

// UnrecordedFactor is the replication factor that is assumed for a keyspace without a tenant record.
const UnrecordedFactor = 3

// ReplicationFactors returns the replication factors in use, in ascending order. The result includes
// UnrecordedFactor while the nodes hold keyspaces without a tenant record.
func (c *Catalog) ReplicationFactors(ctx context.Context) ([]int, error) {
	factors, err := c.Metadata.ReplicationFactors(ctx)
	if at, found := slices.BinarySearch(factors, UnrecordedFactor); err == nil && !found && len(c.Stats().Unrecorded) > 0 {
		factors = slices.Insert(factors, at, UnrecordedFactor)
	}
	return factors, err
}

// KnownFactors returns the replication factors of the remembered tenants in ascending order, without I/O.
func (c *Catalog) KnownFactors() (factors []int) {
	c.memory.mu.Lock()
	defer c.memory.mu.Unlock()
	for _, r := range c.memory.seen.tenants {
		if r.ID != "" && !r.Deleted && !slices.Contains(factors, r.ReplicationFactor) {
			factors = append(factors, r.ReplicationFactor)
		}
	}
	slices.Sort(factors)
	return factors
}

// CreateTenant creates a tenant in the store, and replicates the record to a majority of the nodes.
func (c *Catalog) CreateTenant(ctx context.Context, id string, replicationFactor int, epoch uint64) (t coord.Tenant, err error) {
	err = c.changeTenant(ctx, id, func() (err error) {
		t, err = c.Metadata.CreateTenant(ctx, id, replicationFactor, epoch)
		return err
	})
	return t, err
}

// SetTenantLimits changes a tenant's limits in the store, and replicates the record to a majority of the nodes.
func (c *Catalog) SetTenantLimits(ctx context.Context, id string, change coord.LimitsChange) (t coord.Tenant, err error) {
	err = c.changeTenant(ctx, id, func() (err error) {
		t, err = c.Metadata.SetTenantLimits(ctx, id, change)
		return err
	})
	return t, err
}

// DeleteTenant deletes a tenant in the store, and replicates the deletion to a majority of the nodes.
func (c *Catalog) DeleteTenant(ctx context.Context, id string) error {
	return c.changeTenant(ctx, id, func() error { return c.Metadata.DeleteTenant(ctx, id) })
}

// changeTenant calls change between two exchanges with a majority of the storage nodes. The first exchange shows that
// the metadata store has the tenant's latest record, and the second replicates the new record.
func (c *Catalog) changeTenant(ctx context.Context, id string, change func() error) error {
	replicate := func() error {
		r, err := c.compare(ctx, scope{tenant: id}, decisive)
		if err != nil {
			return err
		}
		return r.majority(&r.stored.topology, false)
	}
	if err := replicate(); err != nil {
		return err
	}
	if err := change(); err != nil {
		return err
	}
	if err := replicate(); err != nil {
		c.Compare()
		return fmt.Errorf("tenant %q was changed, but too few storage nodes know it yet: %w", id, err)
	}
	return nil
}

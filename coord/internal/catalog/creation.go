package catalog

import (
	"context"
	"fmt"

	"github.com/pairdb/coordinator/coord"
)

// A tenant is created in two phases, so that only one partition rule is ever used for a keyspace.
// The store first gets a tentative record, which no request may use. The record is committed once a majority
// of the nodes has it. Any later creation meets a node of that majority, whatever the store has lost.
// So a single committed copy proves the rule, and replaces all tentative records.

// Settle returns nil once the store and a majority of the nodes have a tenant's latest record, and it is committed.
func (c *Catalog) Settle(ctx context.Context, id string) error {
	r, err := c.compareAndCommit(ctx, id, decisive)
	if err != nil {
		return err
	}
	return r.majority(&r.stored.topology, false)
}

// compareAndCommit is like compare for one tenant, but also completes its creation, whose coordinator may have died.
// The result has no tentative record.
func (c *Catalog) compareAndCommit(ctx context.Context, id string, p timeouts) (*round, error) {
	for range maxSteps {
		r, err := c.compare(ctx, scope{tenant: id}, p)
		if err != nil || !r.stored.tenants[id].Tentative() {
			return r, err
		}
		if err := r.majority(&r.stored.topology, false); err != nil {
			return nil, fmt.Errorf("complete the creation of tenant %q: %w", id, err)
		}
		if err := c.fence.CommitTenant(ctx, r.stored.tenants[id]); err != nil {
			return nil, err
		}
	}
	return nil, incompleteError(id)
}

// committed returns the tenant that a creation has resulted in. It fails if the rule of another creation has won.
func (c *Catalog) committed(t coord.Tenant) (coord.Tenant, error) {
	t.UpdatedAt = t.CreatedAt
	if winner := c.KnownRecord(t.ID); winner.Conflicts(t.Record()) {
		return coord.Tenant{}, fmt.Errorf("%w: %q, with partition_by %v",
			coord.ErrTenantExists, t.ID, winner.PartitionBy)
	}
	return t, nil
}

func incompleteError(id string) error {
	return fmt.Errorf("%w: it is needed to complete the creation of tenant %q", coord.ErrMetadataUnavailable, id)
}

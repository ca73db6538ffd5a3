package kv

import (
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/ring"
)

// Keys lists a page of a tenant's keys in the order of their tokens. Deleted
// keys are omitted. It asks every node, and works as long as a majority of
// each key's replicas includes a node that responds. A key that is written or
// deleted at the same time may or may not be listed.
func (x *Executor) Keys(ctx context.Context, req coord.KeysRequest) (coord.KeysPage, error) {
	if err := x.cluster.Begin(); err != nil {
		return coord.KeysPage{}, err
	}
	defer x.cluster.End()
	for {
		v, tenant, err := x.cluster.AwaitTenant(ctx, req.Tenant, time.Time{})
		if err != nil {
			return coord.KeysPage{}, err
		}
		page, err := x.keys(ctx, v, tenant, req)
		stale := (*coord.StaleRingError)(nil)
		if !errors.As(err, &stale) {
			return page, err
		}
		if err := x.cluster.LearnRing(ctx, stale.Epoch); err != nil {
			return coord.KeysPage{}, err
		}
	}
}

// keys lists a page with the ring and tenant of one moment. It fails with a
// *coord.StaleRingError if a node knows a newer ring.
func (x *Executor) keys(ctx context.Context, v *cluster.View, tenant *coord.Tenant, req coord.KeysRequest) (page coord.KeysPage, err error) {
	limit := min(max(req.Limit, 1), coord.MaxScanPage)
	responses, err := cluster.ScanMembers(ctx, v, tenant, coord.ScanRequest{
		Epoch: v.Topology.Epoch, Span: ring.Everything(), Keyspace: tenant.Keyspace, Prefix: req.Prefix,
		After: insideKeyspace(tenant, req.After), Limit: limit,
	}, nil)
	if err != nil {
		return page, err
	}
	found, next := cluster.MergeScans(responses)
	now := x.cluster.Wall()
	for i := range found {
		if len(page.Keys) == limit { // the next page begins after the last examined key
			next = &found[i-1].Position
			break
		}
		if found[i].Newest.Live(now) && !coord.IsLeaseKey(found[i].Key) {
			page.Keys = append(page.Keys, found[i].Key)
		}
	}
	page.Next = outsideKeyspace(tenant, next)
	return page, nil
}

// behindTenant, appended to a tenant's id or keyspace, gives a string that is
// higher than it and less than all others: no id contains this character, and
// keyspaces contain a higher one.
const behindTenant = "\x00"

// insideKeyspace converts a position among a tenant's keys to the form that
// replicas use, which contains the keyspace.
func insideKeyspace(t *coord.Tenant, p *coord.Position) *coord.Position {
	switch {
	case p == nil || p.Keyspace < t.ID:
		return p
	case p.Keyspace == t.ID:
		return &coord.Position{Token: p.Token, Keyspace: t.Keyspace, Key: p.Key}
	}
	return &coord.Position{Token: p.Token, Keyspace: t.Keyspace + behindTenant}
}

// outsideKeyspace converts a replica's position to one that the tenant may see.
// If the position is not at a key of this tenant, the result only tells on
// which side of the tenant's keys it is. The key may belong to a deleted
// tenant with the same id.
func outsideKeyspace(t *coord.Tenant, p *coord.Position) *coord.Position {
	switch {
	case p == nil:
		return nil
	case p.Keyspace == t.Keyspace:
		return &coord.Position{Token: p.Token, Keyspace: t.ID, Key: p.Key}
	case p.Keyspace < t.Keyspace:
		return &coord.Position{Token: p.Token}
	}
	return &coord.Position{Token: p.Token, Keyspace: t.ID + behindTenant}
}

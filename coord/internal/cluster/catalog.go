package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/catalog"
)

// Catalog returns a wrapper of the metadata store that checks the topology and the tenant records against the copies
// on the storage nodes. All reads and changes of tenants and of the topology must go through the wrapper.
func (c *Cluster) Catalog() *catalog.Catalog { return c.catalog }

// Revocations returns the revocations of access tokens. Their clock is corrected, because a revocation with a wrong
// time cannot be undone. It is not Clock.Wall, which the tests of applications advance without affecting tokens.
func (c *Cluster) Revocations() catalog.Revocations {
	now := func() time.Time { return time.Now().Add(c.Clock.Correction()) }
	check := func() error {
		wall := c.Clock.Wall()
		return c.Clock.CheckAll(wall, c.Clock.Now())
	}
	return catalog.Revocations{Catalog: c.catalog, Now: now, CheckClock: check}
}

func (c *Cluster) keepRevocations(ctx context.Context) {
	if c.options.Tokens {
		c.Revocations().Keep(ctx)
	}
}

// callCatalog reads or updates a node's copy of the topology and tenant records.
func (c *Cluster) callCatalog(
	ctx context.Context, n coord.StorageNode, req coord.CatalogRequest,
) (coord.CatalogResponse, error) {
	return askUnfenced(ctx, c, n, req)
}

// catalogSummary asks a node for the summary of that copy.
func (c *Cluster) catalogSummary(ctx context.Context, n coord.StorageNode) (coord.CatalogSummary, error) {
	began := time.Now()
	summary, err := askUnfenced(ctx, c, n, coord.CatalogSummaryRequest{})
	if p := c.View().Peers[n.ID]; p != nil && err == nil {
		p.polled(time.Since(began))
	}
	return summary, err
}

// askUnfenced sends a request that needs no header. A node that the current View lacks gets a temporary connection.
func askUnfenced[T any](
	ctx context.Context, c *Cluster, n coord.StorageNode, req coord.Request[T],
) (result T, _ error) {
	if p := c.View().Peers[n.ID]; p != nil && p.Node.UUID == n.UUID && p.Node.Address() == n.Address() {
		return coord.Ask(ctx, p.Replica, coord.Header{}, req)
	}
	replica, err := c.options.Connect(n)
	if err != nil {
		return result, fmt.Errorf("connect to the node at %s: %w", n.Address(), err)
	}
	defer replica.Close()
	return coord.Ask(ctx, replica, coord.Header{}, req)
}

// catalogRestored reloads the tenants, which may have come from an outdated metadata store.
func (c *Cluster) catalogRestored(r coord.Recovery) {
	c.Tenants.invalidateAll()
	if f := c.options.Events.MetadataRestored; f != nil {
		f(r)
	}
}

// learned takes what the catalog has read from the storage nodes instead of the metadata store.
func (c *Cluster) learned(t coord.Topology) error {
	if c.View().Peers == nil {
		return nil // New applies the first topology, and only once a majority has confirmed that topology.
	}
	return c.applyTopology(t)
}

// Recover fills an empty or outdated metadata store from storage nodes (see catalog.Catalog.Recover).
func (c *Cluster) Recover(ctx context.Context, nodes []coord.StorageNode, plan bool) (coord.Recovery, error) {
	r, err := c.catalog.Recover(ctx, nodes, plan)
	if err == nil && !plan {
		err = c.Refresh(ctx)
	}
	return r, err
}

// StoreDown reports whether the metadata store counts as down (see catalog.Reader).
func (c *Cluster) StoreDown() bool { return c.catalog.Reader().StoreDown() }

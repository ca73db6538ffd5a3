package catalog

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// fence wraps the metadata store, and makes a store that is not the cluster's look like a store that is down. Tenants
// are then read from the nodes, and maintenance stops with the lease. Changes need no method here, because every change
// begins with a comparison. Comparisons bypass the fence, and so notice when the store is the cluster's again.
type fence struct {
	coord.Metadata
	reason atomic.Pointer[error] // reason is why the store is fenced, or nil.
}

func errorIn(p *atomic.Pointer[error]) error {
	if err := p.Load(); err != nil {
		return *err
	}
	return nil
}

func unlessFenced[T any](f *fence, call func() (T, error)) (none T, _ error) {
	if err := errorIn(&f.reason); err != nil {
		return none, err
	}
	return call()
}

// Topology implements coord.Metadata.
func (f *fence) Topology(ctx context.Context) (coord.Topology, error) {
	return unlessFenced(f, func() (coord.Topology, error) { return f.Metadata.Topology(ctx) })
}

// Tenant implements coord.Metadata.
func (f *fence) Tenant(ctx context.Context, id string) (coord.Tenant, error) {
	return unlessFenced(f, func() (coord.Tenant, error) { return f.Metadata.Tenant(ctx, id) })
}

// Tenants implements coord.Metadata.
func (f *fence) Tenants(ctx context.Context, after string, limit int) ([]coord.Tenant, error) {
	return unlessFenced(f, func() ([]coord.Tenant, error) { return f.Metadata.Tenants(ctx, after, limit) })
}

// TenantRecords implements coord.Metadata.
func (f *fence) TenantRecords(ctx context.Context, from string, limit int) ([]coord.TenantRecord, error) {
	return unlessFenced(f, func() ([]coord.TenantRecord, error) { return f.Metadata.TenantRecords(ctx, from, limit) })
}

// ReplicationFactors implements coord.Metadata.
func (f *fence) ReplicationFactors(ctx context.Context) ([]int, error) {
	return unlessFenced(f, func() ([]int, error) { return f.Metadata.ReplicationFactors(ctx) })
}

// AcquireLease implements coord.Metadata.
func (f *fence) AcquireLease(ctx context.Context, name, holder string, ttl time.Duration) (bool, error) {
	return unlessFenced(f, func() (bool, error) { return f.Metadata.AcquireLease(ctx, name, holder, ttl) })
}

// The error of a fence consists of a reason, such as replacedStore, and of recoverAdvice.
const (
	replacedStore = "the storage nodes have been given to another store;"
	recoverAdvice = "correct the metadata block of the configuration and restart, or choose this store with: coordinator recover HOST:PORT"
)

// fenceOff stops using the metadata store until a comparison succeeds, and returns a coord.ErrFenced with the reason.
func (c *Catalog) fenceOff(ctx context.Context, reason string) error {
	err := fmt.Errorf("%w: %s %s", coord.ErrFenced, reason, recoverAdvice)
	c.outage.Store(true)
	if old := c.fence.reason.Swap(&err); old == nil || (*old).Error() != err.Error() {
		c.options.Report(ctx, "use the metadata store", err)
	}
	return err
}

// watchFence asks one member, and begins a comparison if the member names another store. An idle coordinator would
// otherwise report good health until the next periodic comparison.
func (r Reader) watchFence(ctx context.Context) {
	c := r.catalog
	t := c.memory.recall(onlyTopology).topology
	if t.Store == "" || len(t.Nodes) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, brief.majority)
	defer cancel()
	held, o := reply{node: t.Nodes[rand.IntN(len(t.Nodes))]}, offer{scope: probe, stamp: t.Stamp()}
	if o.read(ctx, &held, c.options.Call) == nil && held.topology != nil && otherStore(held.topology, &t) {
		c.Compare()
	}
}

// otherStore reports whether two topologies of one cluster name different metadata stores.
func otherStore(a, b *coord.Topology) bool {
	return a.Cluster == b.Cluster && a.Store != b.Store && a.Store != "" && b.Store != ""
}

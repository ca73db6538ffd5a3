package unique

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/query"
	"github.com/pairdb/coordinator/coord/internal/txn"
	"github.com/pairdb/coordinator/coord/term"
)

// Enforcer makes transactions obey the unique indexes. It is safe for concurrent use, and must not be copied.
// All exported fields are required.
type Enforcer struct {
	Transactions *txn.Manager
	Cluster      *cluster.Cluster
	Queries      *query.Runner
	WriteTimeout time.Duration

	running atomic.Int64 // running counts the calls of Transact.
	sweeps  sweeps
	queries sharedQueries
}

// Transact is txn.Manager.Transact, but fails with a *coord.NotUniqueError instead of making a duplicate.
// A transaction that takes a value can also fail as a query does.
func (e *Enforcer) Transact(
	ctx context.Context, m coord.Meter, req coord.TransactionRequest,
) (coord.TransactionResult, error) {
	e.running.Add(1)
	defer e.running.Add(-1)
	t := &transaction{enforcer: e, ctx: ctx, meter: m, tenant: req.Tenant, function: req.Run}
	t.ranges = req.Ranges
	req.Run = t.run
	req.MayLack = slices.ContainsFunc(req.Writes, func(key string) bool { return e.Covers(req.Tenant, key) })
	if req.MayLack {
		req.HeadSuffices = nil // The old value shows what a change frees.
	}
	return e.Transactions.Transact(ctx, m, req)
}

// indexes returns the newest definitions. They are at least as new as the lease of any earlier cluster.Permit.
func (e *Enforcer) indexes() []coord.Index { return e.Cluster.View().Topology.Indexes }

// Covers reports whether a unique index applies to a key, so that only transactions may write it.
func (e *Enforcer) Covers(tenant, key string) bool {
	return term.HasUniqueIndex(e.indexes(), tenant, key)
}

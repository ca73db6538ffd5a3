package entry

import (
	"cmp"
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/limit"
)

// Compute calls work once the tenant gets its share of the CPU, for a request that began at the given time. A protocol
// must pass all work that handles more than coord.CheapBytes to Compute, except for the functions of updates and
// transactions. After an error, work has not run.
func (g *Gate) Compute(ctx context.Context, tenant string, began time.Time, work func()) error {
	return g.limiter.Compute(ctx, tenant, limit.Earlier(ctx, began.Add(g.opts.ReadTimeout)), 0, work)
}

// Prepare calls work, which decodes or validates a request, and returns its error. If the cost, in bytes handled, is
// above coord.CheapBytes, work waits as in Compute, and does not run for a tenant that has overdrawn its byte rate.
func (g *Gate) Prepare(ctx context.Context, tenant string, cost int, work func() error) (err error) {
	if cost <= coord.CheapBytes {
		return work()
	}
	if err := check.Tenant(tenant); err != nil {
		return err
	}
	if err := g.limiter.CheckByteRate(tenant); err != nil {
		return err
	}
	refused := g.Compute(ctx, tenant, time.Now(), func() { err = work() })
	return cmp.Or(refused, err)
}

// entryBytes is about the memory of a scanned name, without the bytes of the name and the value.
const entryBytes = 160

// budgeted wraps req.Run, so that t.Budget limits its work, and the transaction's values count as the tenant's memory.
func (t *Transaction) budgeted(
	ctx context.Context, req *coord.TransactionRequest, memory *limit.Reservation,
) coord.TransactionFunc {
	run, charge, deadline := req.Run, req.Scanned, req.Deadline
	collected, scanned := 0, 0
	req.Collected = func(bytes int) error {
		collected = bytes
		return memory.Grow(collected + scanned)
	}
	req.Scanned = func(names, bytes int) error {
		scanned = 2 * (bytes + names*entryBytes) // The engine compares two scans.
		return cmp.Or(charge(names, bytes), memory.Grow(collected+scanned))
	}
	return func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
		hasTurn := false
		defer func() {
			if hasTurn {
				memory.EndTurn()
			}
		}()
		t.Budget = coord.Budget{Deadline: deadline, Reread: t.Budget.Reread, AwaitTurn: func() error {
			err := memory.AwaitTurn(ctx, deadline)
			hasTurn = err == nil
			return err
		}}
		if err := t.Budget.Spend(t.Cost); err != nil {
			return nil, nil, err
		}
		changes, response, err := run(view)
		if exceeded := t.Budget.Spend(0); exceeded != nil {
			return nil, nil, exceeded
		}
		bytes := collected
		for _, change := range changes {
			bytes += len(change.Value)
		}
		if err == nil && bytes-collected <= coord.MaxChangedBytes { // Oversized changes reserve no memory, so they fail later as too large, not as a temporary overload.
			err = memory.Grow(bytes + scanned)
		}
		return changes, response, err
	}
}

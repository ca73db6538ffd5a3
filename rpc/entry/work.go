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

// applyBudget wraps the functions of req, so that t.Budget limits the work of each run, and the values that the
// transaction fetches, scans and computes count as the tenant's memory.
func (t *Transaction) applyBudget(ctx context.Context, req *coord.TransactionRequest, memory *limit.Reservation) {
	var collectedBytes, scannedBytes int // The engine reports totals, not increments.
	req.Collected = func(bytes int) error {
		collectedBytes = bytes
		return memory.Grow(collectedBytes + scannedBytes)
	}

	checkScan := req.Scanned
	req.Scanned = func(names, bytes int) error {
		scannedBytes = 2 * (bytes + names*entryBytes) // The engine compares two scans.
		return cmp.Or(checkScan(names, bytes), memory.Grow(collectedBytes+scannedBytes))
	}

	run := req.Run
	deadline := req.Deadline
	req.Run = func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
		// A cheap run never waits. The budget asks for a CPU slot of the tenant once the run becomes costly.
		hasSlot := false
		awaitSlot := func() error {
			err := memory.AwaitCPUSlot(ctx, deadline)
			hasSlot = err == nil
			return err
		}
		defer func() {
			if hasSlot {
				memory.ReleaseCPUSlot()
			}
		}()

		// Each run has a new budget. Only Reread adds up, because it is charged when the transaction ends.
		t.Budget = coord.Budget{Deadline: deadline, Reread: t.Budget.Reread, AwaitCPUSlot: awaitSlot}
		if err := t.Budget.Spend(t.Cost); err != nil {
			return nil, nil, err
		}
		changes, response, err := run(view)
		// A budget that has failed once fails again here, so a run that was cut short cannot commit.
		if exceeded := t.Budget.Spend(0); exceeded != nil {
			return nil, nil, exceeded
		}

		changedBytes := 0
		for _, change := range changes {
			changedBytes += len(change.Value)
		}
		// Oversized changes reserve no memory, so they fail later as too large, not as a temporary overload.
		if err == nil && changedBytes <= coord.MaxChangedBytes {
			err = memory.Grow(collectedBytes + scannedBytes + changedBytes)
		}
		return changes, response, err
	}
}

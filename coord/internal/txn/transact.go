package txn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
)

// responseTime is how long the response to a client may take on a busy coordinator.
const responseTime = 50 * time.Millisecond

// Transact runs a transaction. Every error is a *coord.WriteError with the outcome. The functions of req run on
// another goroutine, one at a time, and never after Transact has returned.
func (m *Manager) Transact(ctx context.Context, req coord.TransactionRequest) (coord.TransactionResult, error) {
	if err := m.admit(); err != nil {
		return coord.TransactionResult{}, coord.Failed(coord.NotApplied, err)
	}
	defer m.active.Done()
	began := time.Now()
	ctx, cancel := bound(ctx, req.Deadline, m.options.WriteTimeout, nil)
	defer cancel()
	wall := m.options.Wall()
	r := &member{TransactionRequest: req, began: began, since: coord.NewSince(wall)}
	r.setRoom(maxMembers)
	r.turn, r.done = make(chan struct{}, 1), make(chan struct{})
	r.Deadline, _ = ctx.Deadline()
	r.hurried = r.Deadline.Sub(began) < m.options.WriteTimeout
	r.margin = min(r.Deadline.Sub(r.began)/4, commitTrips*m.store.Trip(r.Tenant, "")+responseTime)
	if r.Trace != nil {
		r.Trace.Begin(wall)
		defer r.endTrace()
	}
	err := m.run(ctx, r)
	return r.result, m.conclude(r.result, err)
}

// run puts a member into its tenant's queue, and waits until the member has ended.
func (m *Manager) run(ctx context.Context, r *member) error {
	if err := cmp.Or(r.declare(), m.options.AdmitStamp(ctx, r.Stamp)); err != nil {
		return err
	}
	keyspace, err := m.options.Keyspace(ctx, r.Tenant)
	if err != nil {
		return r.timedOut(err)
	}

	q := m.queues.enter(m, keyspace)
	defer m.queues.leave(q)
	if err := q.add(r); err != nil {
		return err
	}
	r.await(ctx)
	return r.err
}

// conclude counts a transaction's outcome, and returns the error for the client.
func (m *Manager) conclude(result coord.TransactionResult, err error) error {
	if p, ok := errors.AsType[*panics.Error](err); ok {
		// The caller has passed the function, and handles the function's panics.
		panic(fmt.Sprintf("%v\n%s", p.Value, p.Stack))
	}
	switch {
	case err == nil && result.Committed:
		m.count(&m.stats.Committed, 1)
		return nil
	case err == nil:
		m.count(&m.stats.Unchanged, 1)
		return nil
	case errors.Is(err, errCommitInDoubt), errors.Is(err, coord.ErrLateStamp):
		m.count(&m.stats.InDoubt, 1)
		return &coord.WriteError{Outcome: coord.InDoubt, Err: err}
	}
	// A nested WriteError is unwrapped: its outcome is that of locking one key, not that of the transaction.
	if failure, ok := errors.AsType[*coord.WriteError](err); ok {
		err = failure.Err
	}
	m.count(&m.stats.NotApplied, 1)
	return &coord.WriteError{Outcome: coord.NotApplied, Err: err}
}

func (r *member) endTrace() {
	r.Trace.Record(coord.TraceStep{At: time.Since(r.began), Kind: coord.TraceResponse})
	if r.Trace.Ended != nil {
		r.Trace.Ended(r.Trace)
	}
}

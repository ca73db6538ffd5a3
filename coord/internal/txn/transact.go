package txn

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// transaction is the state of one request. Only the goroutine that calls Transact uses the state.
type transaction struct {
	coord.TransactionRequest
	m     *Manager
	ctx   context.Context // ctx ends at the transaction's deadline.
	began time.Time
	since coord.Since

	keys       []*key
	byName     map[string]*key
	undeclared int
	receipt    *key // receipt is the internal key that stores the response, or nil without an idempotency key.
	locks      bool // locks is set if the transaction may write, and so must lock, at least one key.

	record     *record // record is the internal key that the attempt commits in, or nil between attempts or without writes.
	badRecords int     // badRecords counts the transaction records that could not be used.
	heldUp     bool    // heldUp is set once other requests have delayed the transaction.
	waited     bool    // waited is set once the transaction has waited for another request's lock or claim.
	// collectTook and checkTook are how long it last took to lock and read the keys, and to verify them.
	collectTook, checkTook time.Duration
}

// key is a key of a transaction.
type key struct {
	name      string
	writable  bool
	state     coord.State
	collected bool        // collected is set if k.state was read and is not known to be stale, and a writable key is locked.
	tried     bool        // tried is set if the transaction's current attempt has tried to lock the key.
	locked    bool        // locked is set if the key had this transaction attempt's lock at the last read.
	obstacle  coord.Since // obstacle is the start time of the oldest request that blocks the key, or 0.
}

// Transact runs a transaction. Every error is a *coord.WriteError with the outcome.
func (m *Manager) Transact(ctx context.Context, req coord.TransactionRequest) (coord.TransactionResult, error) {
	if err := m.admit(); err != nil {
		return coord.TransactionResult{}, &coord.WriteError{Outcome: coord.NotApplied, Err: err}
	}
	defer m.active.Done()
	ctx, cancel := bound(ctx, req.Deadline, m.options.WriteTimeout)
	defer cancel()
	wall := m.options.Wall()
	t := &transaction{TransactionRequest: req, m: m, ctx: ctx, began: time.Now(), since: coord.NewSince(wall)}
	t.Deadline, _ = ctx.Deadline()
	if t.Trace != nil {
		t.Trace.Begin(wall)
		defer t.endTrace()
	}
	defer t.release(nil) // The transaction record must return to the pool even if t's function panics.
	result, err := t.run()
	failure, _ := errors.AsType[*coord.WriteError](err)
	switch {
	case err == nil && result.Committed:
		m.count(&m.stats.Committed, 1)
	case err == nil:
		m.count(&m.stats.Unchanged, 1)
	case errors.Is(err, errCommitInDoubt):
		m.count(&m.stats.InDoubt, 1)
		return result, &coord.WriteError{Outcome: coord.InDoubt, Err: err}
	default:
		// A nested WriteError is unwrapped: its outcome is that of locking one key, not that of the transaction.
		if failure != nil {
			err = failure.Err
		}
		if t.heldUp && errors.Is(err, context.DeadlineExceeded) {
			err = errHeldUp
		}
		m.count(&m.stats.NotApplied, 1)
		return result, &coord.WriteError{Outcome: coord.NotApplied, Err: err}
	}
	return result, nil
}

var errHeldUp = fmt.Errorf("%w: other requests have held the keys of the transaction until its deadline", coord.ErrContention)

func (t *transaction) run() (coord.TransactionResult, error) {
	if err := t.declare(); err != nil {
		return coord.TransactionResult{}, err
	}
	if !t.locks {
		t.m.count(&t.m.stats.Attempts, 1)
	}
	for {
		err := t.inTime()
		switch {
		case err != nil:
		case t.obstacle() != 0:
			err = t.phase("wait", t.wait)
		case t.locks && t.record == nil:
			err = t.phase("open", t.open)
		case !t.complete():
			err = t.phase("collect", t.collect)
		default:
			var result *coord.TransactionResult
			if result, err = t.conclude(); result != nil {
				return *result, nil
			}
		}
		if err != nil {
			return coord.TransactionResult{}, err
		}
	}
}

// inTime fails if the deadline has passed. A transaction that other requests have delayed fails a little earlier, so
// that the client learns the reason, and no commit begins without the time to finish.
func (t *transaction) inTime() error {
	const trips, responseMargin = 4, 10 * time.Millisecond
	left := time.Until(t.Deadline)
	switch {
	case left <= 0 || t.ctx.Err() != nil:
		return cluster.AbandonError(t.ctx)
	case t.heldUp && left < t.Deadline.Sub(t.began)/4 && left < trips*t.trip()+responseMargin:
		return errHeldUp
	}
	return nil
}

// conclude verifies that no key has changed, runs the transaction's function, and commits the changes. Both results
// are nil if the transaction must go on.
func (t *transaction) conclude() (*coord.TransactionResult, error) {
	// The time is taken before the keys are read again. With a later time, a value that is renewed just after that
	// read would count as expired.
	now := t.m.options.Wall()
	if err := t.phase("check", func() error { return t.check(now) }); err != nil {
		return nil, err
	}
	if !t.complete() {
		t.heldUp = true
		return nil, nil
	}
	// A late transaction fails, as rereading its keys could miss a write and delete whose tombstone is already gone.
	if !time.Now().Before(t.Deadline) {
		return nil, cluster.AbandonError(t.ctx)
	}
	changes, result, err := t.decide(now)
	if err != nil || !t.complete() {
		return nil, err
	}
	if len(changes) == 0 {
		return &result, nil
	}
	err = t.phase("commit", func() (err error) {
		result.Committed, err = t.commit(changes)
		return err
	})
	if !result.Committed {
		return nil, err
	}
	return &result, nil
}

// complete reports whether all keys have been read, and all writable keys locked.
func (t *transaction) complete() bool {
	return !slices.ContainsFunc(t.keys, func(k *key) bool { return !k.collected })
}

// trip returns the usual round-trip time to the replicas of the first key, as an estimate for all keys.
func (t *transaction) trip() time.Duration {
	name := ""
	if len(t.keys) > 0 {
		name = t.keys[0].name
	}
	return t.m.store.Trip(t.Tenant, name)
}

// phase runs a part of the transaction, and records the duration in the trace.
func (t *transaction) phase(name string, run func() error) error {
	if t.Trace == nil {
		return run()
	}
	began := time.Now()
	err := run()
	t.Trace.Record(coord.TraceStep{At: began.Sub(t.began), Kind: coord.TraceTransaction, What: name, Took: time.Since(began), Err: err})
	return err
}

func (t *transaction) endTrace() {
	t.Trace.Record(coord.TraceStep{At: time.Since(t.began), Kind: coord.TraceResponse})
	if t.Trace.Ended != nil {
		t.Trace.Ended(t.Trace)
	}
}

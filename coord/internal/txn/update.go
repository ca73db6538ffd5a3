package txn

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
)

// Update runs a conditional operation, once no transaction has locked the key and none that began earlier has claimed
// the key (coord.Priority). Every error is a *coord.WriteError with the outcome.
func (m *Manager) Update(ctx context.Context, meter coord.Meter, req coord.UpdateRequest) (coord.UpdateResult, error) {
	result, err := m.store.Update(ctx, meter, req)
	if !result.Blocked {
		return result, err
	}
	return m.updateLater(ctx, meter, req, result)
}

// StartUpdate is like Update, but returns at once. The callback must not block.
func (m *Manager) StartUpdate(
	ctx context.Context, meter coord.Meter, req coord.UpdateRequest, callback func(coord.UpdateResult, error),
) {
	m.store.StartUpdate(ctx, meter, req, func(result coord.UpdateResult, err error) {
		if result.Blocked {
			go m.callBackLater(ctx, meter, req, result, callback)
		} else {
			callback(result, err)
		}
	})
}

// Prepare is Store.Prepare.
func (m *Manager) Prepare(req coord.UpdateRequest) { m.store.Prepare(req) }

func (m *Manager) callBackLater(
	ctx context.Context, meter coord.Meter, req coord.UpdateRequest, blocked coord.UpdateResult,
	callback func(coord.UpdateResult, error),
) {
	var result coord.UpdateResult
	var err error
	fault := panics.Try(func() { result, err = m.updateLater(ctx, meter, req, blocked) })
	if fault != nil {
		err = coord.Failed(coord.InDoubt, fault)
	}
	callback(result, err)
}

// updateLater repeats an operation that a transaction's lock or claim has kept from running, once the key is free.
func (m *Manager) updateLater(
	ctx context.Context, meter coord.Meter, req coord.UpdateRequest, result coord.UpdateResult,
) (_ coord.UpdateResult, err error) {
	m.count(&m.stats.Waits, 1)
	m.options.Conflict(req.Tenant, req.Key, false)
	ctx, cancel := withTimeLimit(ctx, req.Deadline, m.options.WriteTimeout, errLocked)
	defer cancel()

	// All tries have the same start time, so that younger requests cannot overtake the operation for ever.
	req.Since = coord.NewSince(m.options.Wall())
	req.Trace = nil // Only the first try of the update is traced, not the retries.
	began := time.Now()

	for result.Blocked {
		request := waiter{lock: result.Lock, since: req.Since, began: began}
		if err := m.await(ctx, meter, address{req.Tenant, req.Key}, request); err != nil {
			return coord.UpdateResult{}, coord.Failed(coord.NotApplied, err) // A blocked try has had no effect.
		}
		result, err = m.store.Update(ctx, meter, req)
	}
	return result, err
}

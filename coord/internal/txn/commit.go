package txn

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// maxBadRecords is how many transaction records may fail, for example by timing out, before the transaction gives up.
const maxBadRecords = 3

// open begins an attempt by taking a transaction record from the pool. The record usually is marked as open already.
func (t *transaction) open() error {
	r, err := t.m.pools.take(t.ctx, t.Tenant, t.m.options.NodeID)
	if err != nil {
		t.heldUp = true
		return err
	}
	t.m.count(&t.m.stats.Attempts, 1)
	t.record = r
	if !r.open {
		ctx, cancel := context.WithDeadline(t.ctx, t.recordDeadline())
		defer cancel()
		if err := t.m.open(ctx, r); err != nil {
			return t.distrustRecord(err)
		}
	}
	r.lock = &coord.Lock{ID: r.id, Record: r.name, Since: t.since}
	return nil
}

// recordDeadline returns the deadline of an operation on the transaction record. Half of the remaining time is kept
// for trying another record, in case this record's replicas do not respond.
func (t *transaction) recordDeadline() time.Time {
	return time.Now().Add(time.Until(t.Deadline) / 2)
}

// distrustRecord ends an attempt whose transaction record has failed with err. The result is nil if the transaction
// may try again with another record.
func (t *transaction) distrustRecord(err error) error {
	t.record.failure = err
	t.release(nil)
	if t.badRecords++; t.badRecords == maxBadRecords || errors.Is(err, coord.ErrTenantNotFound) {
		return err
	}
	return nil
}

var errCommitInDoubt = errors.New("commit")

// commit stores the changes in the transaction record, and ends the attempt. The result is false without an error if
// the transaction was aborted.
func (t *transaction) commit(changes map[string]coord.Mutation) (committed bool, err error) {
	m, r := t.m, t.record
	id, value, adds := r.id, encodeCommit(r.id, changes), t.adds(changes)
	result, err := m.store.Update(t.ctx, coord.UpdateRequest{
		Tenant: t.Tenant, Key: r.key, NeedsValue: true, Prepaid: t.Prepaid,
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			if held, _ := decodeEntry(&found); !held.openFor(id) {
				return coord.Mutation{}, false
			}
			return coord.Mutation{Kind: coord.MutationSet, Value: value, Auxiliary: !adds}, true
		},
	})
	if failure, ok := errors.AsType[*coord.WriteError](err); ok && failure.Outcome == coord.InDoubt {
		t.releaseInDoubt()
		return false, fmt.Errorf("%w: %w", errCommitInDoubt, failure.Err)
	}
	if result.Response != true {
		t.heldUp = t.heldUp || err == nil
		t.release(nil)
		return false, err
	}
	m.count(&m.stats.RecordBytes, len(value))
	if t.receipt != nil {
		m.count(&m.stats.ReceiptBytes, len(changes[t.receipt.name].Value))
	}
	t.release(changes)
	return true, nil
}

// detach ends the attempt, and returns its transaction record, or nil, and the keys that the attempt tried to lock.
func (t *transaction) detach() (r *record, tried []string) {
	r, t.record = t.record, nil
	for _, k := range t.keys {
		if k.tried {
			tried = append(tried, k.name)
		}
		k.tried, k.locked, k.collected = false, false, k.collected && !k.writable
	}
	return r, tried
}

// release ends the current attempt, if any, and unlocks the keys. changes is nil unless the attempt has committed.
// The unlocks are queued before release returns, and so precede this coordinator's later operations on the keys.
func (t *transaction) release(changes map[string]coord.Mutation) {
	r, keys := t.detach()
	if r == nil {
		return
	}
	m := t.m
	if r.failure != nil && len(keys) == 0 {
		m.recycle(r, false, nil) // recycle does no I/O for a transaction record that has failed.
		return
	}
	unlocks := m.startUnlocks(r.tenant, r.id, keys, changes)
	m.active.Go(func() {
		m.recycle(r, changes != nil, unlocks.await(m.life))
	})
}

// releaseInDoubt ends an attempt whose commit may have taken effect. An abort in the background decides the outcome.
func (t *transaction) releaseInDoubt() {
	r, keys := t.detach()
	if r == nil {
		return
	}
	m := t.m
	m.active.Go(func() {
		changes, err := m.abort(m.life, r.tenant, r.lock)
		if err == nil {
			err = m.startUnlocks(r.tenant, r.id, keys, changes).await(m.life)
		}
		m.recycle(r, true, err)
	})
}

// recycle prepares a transaction record for the next transaction, and returns the record to the pool. err is the error
// of unlocking the keys. A lock that remains after an error is removed by the next request that waits for the lock.
func (m *Manager) recycle(r *record, committed bool, err error) {
	m.options.Report(m.life, "unlock the keys of a transaction", err)
	if committed && err == nil {
		r.finished = r.id
	}
	r.renew()
	if committed && err != nil {
		r.failure = err
	} else if r.failure == nil {
		r.failure = m.open(m.life, r)
		m.options.Report(m.life, "open a transaction record", r.failure)
	}
	m.pools.put(r)
}

// open stores in the transaction record that transaction r.id is in progress, and so may lock keys.
func (m *Manager) open(ctx context.Context, r *record) (err error) {
	next := coord.Mutation{Kind: coord.MutationSet, Value: encodeOpen(r.id), Auxiliary: true}
	r.change, err = m.replace(ctx, r.tenant, r.key, r.finished, func(*coord.State) coord.Mutation { return next })
	r.open = err == nil
	return err
}

// replace changes a transaction record as the function next says. If the record holds the commit of a transaction
// other than the one with the id "finished", replace first applies that commit's changes.
func (m *Manager) replace(ctx context.Context, tenant, key string, finished coord.TransactionID, next func(*coord.State) coord.Mutation) (coord.ChangeID, error) {
	for {
		applied := finished // The Update function below gets its own copy of the id, as it may outlive this call.
		result, err := m.store.Update(ctx, coord.UpdateRequest{
			Tenant: tenant, Key: key, NeedsValue: true,
			Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
				mutation := next(&found)
				switch held, err := decodeEntry(&found); {
				case err != nil:
					return coord.Mutation{}, err
				case mutation.Kind != coord.MutationNone && held.committed && held.id != applied:
					return coord.Mutation{}, held
				}
				return mutation, nil
			},
		})
		switch response := result.Response.(type) {
		case nil:
			return result.Change, err
		case error:
			return coord.ChangeID{}, response
		case entry:
			if err := m.apply(ctx, tenant, &response); err != nil {
				return coord.ChangeID{}, err
			}
			finished = response.id
		}
	}
}

// abort deletes the transaction record that a lock points to, if the lock's transaction is still in progress. The
// result is the changes if the transaction has committed, and nil if the transaction will never commit.
func (m *Manager) abort(ctx context.Context, tenant string, lock *coord.Lock) (map[string]coord.Mutation, error) {
	result, err := m.store.Update(ctx, coord.UpdateRequest{
		Tenant: tenant, Key: coord.RecordKey(lock.Record), NeedsValue: true,
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			if held, _ := decodeEntry(&found); held.openFor(lock.ID) {
				return coord.Mutation{Kind: coord.MutationDelete}, nil
			}
			return coord.Mutation{}, found
		},
	})
	if err != nil {
		return nil, fmt.Errorf("abort transaction %v: %w", lock.ID, err)
	}
	found, kept := result.Response.(coord.State)
	if !kept {
		m.count(&m.stats.Aborts, 1)
	}
	held, err := decodeEntry(&found)
	if err != nil {
		return nil, err
	}
	return held.changesOf(lock.ID)
}

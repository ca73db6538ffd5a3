package txn

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// maxBadRecords is how many transaction records may fail, for example by timing out, before the transaction gives up.
const maxBadRecords = 3

// open begins an attempt by taking a transaction record from the pool. The record usually is marked as open already.
func (g *group) open() error {
	r, err := g.m.pools.take(g.ctx, g.tenant, g.m.options.NodeID)
	if err != nil {
		return err
	}
	g.m.count(&g.m.stats.Attempts, 1)
	g.record = r
	if !r.open {
		ctx, cancel := context.WithDeadline(g.ctx, g.recordDeadline())
		defer cancel()
		if err := g.m.open(ctx, r); err != nil {
			if errors.Is(err, context.DeadlineExceeded) && time.Now().Before(g.deadline) {
				err = errSilent // Only the record's share of the time has passed, not the deadline of a client.
			}
			return g.distrustRecord(err)
		}
	}
	g.m.openSpare(r)
	r.lock = &coord.Lock{ID: r.id, Record: r.name, Since: g.since}
	return nil
}

// openSpare opens another record in the background if the pool has none left besides the one taken. A record returns
// to the pool four round trips after its commit, which is too late for the client's next transaction.
func (m *Manager) openSpare(taken *record) {
	if !m.pools.needsSpare(taken.pool) {
		return
	}
	m.background(func() {
		r, err := m.pools.take(m.life, taken.tenant, m.options.NodeID)
		if err != nil {
			return
		}
		if !r.open {
			r.failure = m.open(m.life, r)
		}
		m.pools.put(r)
	})
}

// prepareCommit runs the first phase of the commit beside the check. Only conditional operations change a record, so an
// abort in between has a higher ballot, and the commit then finds it in a second round.
func (g *group) prepareCommit() {
	if r := g.record; r != nil {
		g.m.store.Prepare(coord.UpdateRequest{Tenant: g.tenant, Key: r.key, Invites: coord.Invitation(r.id)})
	}
}

// recordDeadline returns the deadline of an operation on the transaction record. Half of the remaining time is kept
// for trying another record, in case this record's replicas do not respond. A short deadline alone does not put a
// record out of use.
func (g *group) recordDeadline() time.Time {
	return time.Now().Add(max(time.Until(g.latest())/2, graceTrips*g.trip()))
}

// distrustRecord ends an attempt whose transaction record has failed with err. The result is nil if the transaction
// may try again with another record.
func (g *group) distrustRecord(err error) error {
	g.record.failure = err
	g.release(nil)
	if g.badRecords++; g.badRecords == maxBadRecords || errors.Is(err, coord.ErrTenantNotFound) {
		return err
	}
	return nil
}

// commit stores the changes in the transaction record, and ends the attempt. The result is false without an error if
// the transaction was aborted.
func (g *group) commit(d *decision) (committed bool, err error) {
	m, r, began := g.m, g.record, time.Now()
	id, value, adds := r.id, encodeCommit(r.id, d.changes), d.adds()
	prepaid, writers, receipts := 0, 0, 0
	for _, o := range d.outcomes {
		if o.result.Committed {
			prepaid = prepaid + o.member.Prepaid
			writers = writers + 1
			receipts = receipts + len(o.changes[o.member.receipt].Value)
		}
	}
	// The check was in time, so the commit may outlast the group's deadline for a member that has joined late.
	ctx, cancel := context.WithDeadline(g.queue.ctx, g.latest())
	defer cancel()
	result, err := m.store.Update(ctx, coord.UpdateRequest{
		Tenant: g.tenant, Key: r.key, NeedsValue: true, Prepaid: prepaid, Joins: coord.Invitation(id),
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			if held, _ := decodeEntry(&found); !held.openFor(id) {
				return coord.Mutation{}, false
			}
			return coord.Mutation{Kind: coord.MutationSet, Value: value, Auxiliary: !adds}, true
		},
	})
	failure, _ := errors.AsType[*coord.WriteError](err)
	inDoubt := failure != nil && failure.Outcome == coord.InDoubt
	if inDoubt && len(g.members) > 1 {
		// One member's change may be why replicas refuse the commit, so an abort settles the outcome for the others.
		if changes, unsettled := m.abort(ctx, g.tenant, r.lock); unsettled == nil && changes == nil {
			g.release(nil)
			return false, err
		} else if unsettled == nil {
			result.Response, inDoubt = true, false
		}
	}
	if inDoubt {
		g.releaseInDoubt()
		return false, fmt.Errorf("%w: %w", errCommitInDoubt, failure.Err)
	}
	if result.Response != true {
		g.release(nil)
		return false, err
	}
	g.commitTook = time.Since(began)
	m.mu.Lock()
	m.stats.Commits++
	m.stats.Grouped += uint64(min(writers-1, 1))
	m.stats.RecordBytes += uint64(len(value))
	m.stats.ReceiptBytes += uint64(receipts)
	m.mu.Unlock()
	g.release(d.changes)
	return true, nil
}

// detach ends the attempt, and returns its transaction record, or nil, and the keys that the attempt tried to lock.
func (g *group) detach() (r *record, tried []string) {
	r, g.record = g.record, nil
	tried = slices.Sorted(maps.Keys(g.tried))
	clear(g.tried)
	for _, k := range g.keys {
		k.locked, k.collected = false, k.collected && !k.writable
	}
	return r, tried
}

// release ends the current attempt, if any, and unlocks the keys. changes is nil unless the attempt has committed.
// The unlocks are queued before release returns, and so precede this coordinator's later operations on the keys.
func (g *group) release(changes map[string]coord.Mutation) {
	r, keys := g.detach()
	if r == nil {
		return
	}
	m := g.m
	if r.failure != nil && len(keys) == 0 {
		m.recycle(r, false, nil) // recycle does no I/O for a transaction record that has failed.
		return
	}
	unlocks := &unlocks{m: m, tenant: r.tenant, id: r.id, changes: changes}
	if !g.claims.keys { // A claim ends only with the unlock, and would turn away a lock in the same round.
		unlocks.invites = anyLock()
	}
	unlocks.startAll(keys)
	unlocked := make(chan struct{})
	g.unlocked = unlocked
	m.background(func() {
		err := unlocks.await(m.life)
		close(unlocked)
		m.recycle(r, changes != nil, err)
	})
}

// releaseInDoubt ends an attempt whose commit may have taken effect. An abort in the background decides the outcome.
func (g *group) releaseInDoubt() {
	r, keys := g.detach()
	if r == nil {
		return
	}
	m := g.m
	m.background(func() {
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
func (m *Manager) replace(
	ctx context.Context, tenant, key string, finished coord.TransactionID, next func(*coord.State) coord.Mutation,
) (coord.ChangeID, error) {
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

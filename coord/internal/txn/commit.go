package txn

import (
	"bytes"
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
func (b *batch) open() error {
	b.notePath()
	r, err := b.takeReachableRecord()
	if err != nil {
		return err
	}
	b.m.count(&b.m.stats.Attempts, 1)
	b.attempt.record = r
	b.attempt.named = b.m.options.ClusterVersion() >= coord.ClusterVersion9

	// Anybody may remove a lock whose record is not open, so a new or failed record must be opened first.
	if !r.open {
		ctx, cancel := context.WithDeadline(b.ctx, b.recordDeadline())
		defer cancel()
		if err := b.m.open(ctx, r, slices.ContainsFunc(b.members, onlyDeletes)); err != nil {
			if errors.Is(err, context.DeadlineExceeded) && !b.expired() {
				err = errSilent // Only the record's share of the time has passed, not the deadline of a client.
			}
			return b.abandonRecord(err)
		}
	}

	b.m.openSpare(r)
	r.lock = &coord.Lock{ID: r.id, Record: r.name, Since: b.since}
	return nil
}

// openSpare opens another record in the background if the pool has none left besides the one taken. A record returns
// to the pool four round trips after its commit, which is too late for the client's next transaction.
func (m *Manager) openSpare(taken *record) {
	if !m.pools.needsSpare(taken.pool) {
		return
	}
	m.background(func() {
		r, err := m.takeRecord(m.life, taken.tenant)
		if err != nil {
			return
		}
		if !r.open {
			r.failure = m.open(m.life, r, false)
		}
		m.pools.put(r)
	})
}

// prepareCommit runs the first phase of the commit beside the check. Only conditional operations change a record, so an
// abort in between has a higher ballot, and the commit then finds it in a second round.
func (b *batch) prepareCommit() {
	if r := b.attempt.record; r != nil {
		b.m.store.Prepare(coord.UpdateRequest{Tenant: b.tenant, Key: r.key, Invites: coord.Invitation(r.id)})
	}
}

// recordDeadline returns the deadline of an operation on the transaction record. Half of the remaining time is kept
// for trying another record, in case this record's replicas do not respond. A short deadline alone does not put a
// record out of use.
func (b *batch) recordDeadline() time.Time {
	return time.Now().Add(max(time.Until(b.latestDeadline())/2, graceTrips*b.trip()))
}

// abandonRecord ends an attempt whose transaction record has failed with err. The result is nil if the transaction
// may try again with another record.
func (b *batch) abandonRecord(err error) error {
	b.attempt.record.failure = err
	b.release(nil)
	b.badRecords++

	// Each further record has less time, so it may time out where an earlier one has learnt the cause.
	if errors.Is(err, errSilent) && errors.Is(b.recordFailure, coord.ErrNoQuorum) {
		err = b.recordFailure
	}
	b.recordFailure = err

	// Another record may have other replicas, but that does not help if the tenant is gone.
	if b.badRecords == maxBadRecords || errors.Is(err, coord.ErrTenantNotFound) {
		return err
	}
	return nil
}

// commit stores the changes in the transaction record, and ends the attempt. The result is false without an error if
// another request has aborted the attempt. The error wraps errCommitInDoubt if the changes may take effect.
func (b *batch) commit(d *decision) (committed bool, err error) {
	began := time.Now()
	r := b.attempt.record
	value := encodeCommit(r.id, d.changes, b.attempt.named)
	if err := b.checkCommit(d.changes, value); err != nil {
		b.m.options.Report(context.Background(), coord.InvariantWork, err)
		b.release(nil)
		return false, err
	}

	d.spendRecord(r.key)
	totals := d.totals()
	b.attempt.report = d.newChangeReport()

	// The check was in time, so the commit may outlast the batch's deadline for a member that has joined late.
	ctx, cancel := context.WithDeadline(b.queue.ctx, b.latestDeadline())
	defer cancel()
	committed, err = b.storeCommit(ctx, value, totals)
	failure, _ := errors.AsType[*coord.WriteError](err)
	inDoubt := failure != nil && failure.Outcome == coord.InDoubt

	if inDoubt && len(b.members) > 1 {
		// One member's change may be why replicas refuse the commit, and should not leave the others in doubt.
		// An abort settles the outcome: it either finds the commit, or rules the commit out.
		changes, abortErr := b.m.abort(ctx, b.members[0].meter, b.tenant, r.lock)
		if abortErr == nil {
			inDoubt = false
			committed = changes != nil
		}
	}

	if inDoubt {
		// Unlocking the keys without their changes would lose those changes if the commit has taken effect.
		b.releaseInDoubt()
		return false, fmt.Errorf("%w: %w", errCommitInDoubt, failure.Err)
	}
	if !committed {
		b.release(nil)
		return false, err
	}

	b.took.commit = time.Since(began)
	b.m.countCommit(len(value), totals)
	b.release(d.changes)
	return true, nil
}

// checkCommit returns a coord.ErrInvariant unless the unlocks can apply all changes of an encoded commit.
func (b *batch) checkCommit(changes map[string]coord.Mutation, encoded []byte) error {
	id := b.attempt.record.id
	for name := range changes {
		// Only an unlock applies a change, so the client would be told of a change that never happens.
		if k := b.key(name); k == nil || !k.locked || !b.attempt.hasTried(name) {
			return coord.Invariant("transaction %v changes a key that it has not locked", id)
		}
	}
	if !b.m.options.CheckInvariants {
		return nil
	}

	// The owner unlocks from its memory. Only after its crash does anybody depend on the record.
	held, err := decodeEntry(&coord.State{Exists: true, Value: encoded})
	decoded, changesErr := held.changesOf(id)
	same := maps.EqualFunc(changes, decoded, func(x, y coord.Mutation) bool {
		return x.Kind == y.Kind && x.Type == y.Type && x.Expires == y.Expires && bytes.Equal(x.Value, y.Value)
	})
	if err != nil || changesErr != nil || !same {
		return coord.Invariant("the record of transaction %v does not yield its %d changes", id, len(changes))
	}
	return nil
}

// spendRecord pays for the commit's stay in a record. The record belongs to no request, so the operations on it are
// free, and each change pays for its own part: it is written now, and fetched when the record is opened again.
func (d *decision) spendRecord(record string) {
	for name, change := range d.changes {
		meter := d.b.meterOf(name)
		meter.Store(record, change.Value, coord.TypeString)
		meter.Spend(coord.Work{Bytes: 2*len(name) + len(change.Value)})
	}
}

// storeCommit writes an encoded commit to the attempt's record, if the record is still open for the attempt.
func (b *batch) storeCommit(ctx context.Context, value []byte, totals commitTotals) (stored bool, err error) {
	id := b.attempt.record.id // The function below may outlive the attempt, after which the record has another id.
	commit := coord.Mutation{Kind: coord.MutationSet, Value: value, Auxiliary: !totals.addsData}
	commit.Frees = slices.ContainsFunc(b.members, onlyDeletes)

	result, err := b.m.store.Update(ctx, coord.Free{}, coord.UpdateRequest{
		Tenant:     b.tenant,
		Key:        b.attempt.record.key,
		NeedsValue: true,
		Joins:      coord.Invitation(id), // prepareCommit has begun the round.
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			// After an abort, some locks may be gone, and a commit would change only the other keys.
			if held, _ := decodeEntry(&found); !held.openFor(id) {
				return coord.Mutation{}, false
			}
			return commit, true
		},
	})
	stored, _ = result.Response.(bool)
	return stored, err
}

// commitTotals describes a commit for limits and statistics.
type commitTotals struct {
	writers      int // writers counts the members with changes.
	receiptBytes int
	addsData     bool // addsData is set if full disks must reject the commit.
}

func (d *decision) totals() commitTotals {
	totals := commitTotals{addsData: d.addsData()}
	for _, o := range d.outcomes {
		if o.result.Committed {
			totals.writers++
			totals.receiptBytes += len(o.changes[o.member.receipt].Value)
		}
	}
	return totals
}

// countCommit adds a successful commit to the statistics.
func (m *Manager) countCommit(recordBytes int, totals commitTotals) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.stats.Commits++
	if totals.writers > 1 {
		m.stats.Batched++
	}
	m.stats.RecordBytes += uint64(recordBytes)
	m.stats.ReceiptBytes += uint64(totals.receiptBytes)
}

// endAttempt forgets the attempt. It returns the attempt's record, or nil, and the keys that the caller must unlock.
func (b *batch) endAttempt() (r *record, tried []lockedKey) {
	r = b.attempt.record
	tried = b.attempt.tried
	b.attempt = attempt{}

	// The next attempt needs its own locks. It keeps the keys that were only read, because its check covers them.
	for _, k := range b.keys {
		k.locked = false
		if k.writable {
			k.collected = false
		}
	}
	return r, tried
}

// release ends the current attempt, if any, and unlocks the keys. changes is nil unless the attempt has committed.
// The unlocks are queued before release returns, and so precede this coordinator's later operations on the keys.
func (b *batch) release(changes map[string]coord.Mutation) {
	report := b.attempt.sendReport(changes != nil)
	r, keys := b.endAttempt()
	if r == nil {
		return
	}

	m := b.m
	if r.failure != nil && len(keys) == 0 {
		m.recycle(r, false, nil) // This needs no goroutine, because recycle does no I/O for a record that has failed.
		return
	}

	unlocks := &unlocks{m: m, tenant: r.tenant, id: r.id, changes: changes, report: report}
	// The next lock of a key may share the unlock's round of Paxos, except after a claim. A claim ends only with the
	// unlock, and would turn away a lock in the same round.
	if !b.claims.keys {
		unlocks.invites = anyLock()
	}
	unlocks.startAll(keys)

	unlocked := make(chan struct{})
	b.unlocked = unlocked
	m.background(func() {
		// If the record were reused earlier, others would remove the remaining locks without applying their changes.
		err := unlocks.await(m.life)
		close(unlocked)
		m.recycle(r, changes != nil, err)
	})
}

// releaseInDoubt ends an attempt whose commit may have taken effect. An abort in the background decides the outcome.
func (b *batch) releaseInDoubt() {
	ended := b.attempt
	r, keys := b.endAttempt()
	if r == nil {
		return
	}
	m := b.m
	m.background(func() {
		changes, err := m.abort(m.life, coord.Free{}, r.tenant, r.lock)
		if err == nil {
			report := ended.sendReport(changes != nil)
			unlocks := &unlocks{m: m, tenant: r.tenant, id: r.id, changes: changes, report: report}
			err = unlocks.startAll(keys).await(m.life)
		}
		m.recycle(r, true, err)
	})
}

// recycle prepares a transaction record for the next transaction, and returns the record to the pool. unlockErr is the
// error of unlocking the keys. A lock that remains is removed by the next request that waits for the lock.
func (m *Manager) recycle(r *record, committed bool, unlockErr error) {
	m.options.Report(m.life, "unlock the keys of a transaction", unlockErr)
	if committed {
		if unlockErr == nil {
			r.finished = r.id
		} else {
			r.failure = unlockErr // The commit must stay in the record, because some keys may still lack their changes.
		}
	}

	// Opening the record now saves the next transaction two round trips.
	r.renew()
	if r.failure == nil {
		r.failure = m.open(m.life, r, false)
		m.options.Report(m.life, "open a transaction record", r.failure)
	}
	m.pools.put(r)
}

// open stores in the transaction record that transaction r.id is in progress, and so may lock keys.
// frees is coord.Mutation.Frees.
func (m *Manager) open(ctx context.Context, r *record, frees bool) (err error) {
	next := coord.Mutation{Kind: coord.MutationSet, Value: encodeOpen(r.id), Auxiliary: true, Frees: frees}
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
		applied := finished // The function below gets its own copy of the id, as it may outlive this call.
		update := func(found coord.State, _ time.Time) (coord.Mutation, any) {
			mutation := next(&found)
			held, err := decodeEntry(&found)
			if err != nil {
				return coord.Mutation{}, err
			}

			// Once a commit is gone, its remaining locks are removed without their changes.
			mayBeUnapplied := held.committed && held.id != applied
			if mayBeUnapplied && mutation.Kind != coord.MutationNone {
				return coord.Mutation{}, held
			}
			return mutation, nil
		}

		result, err := m.store.Update(ctx, coord.Free{}, coord.UpdateRequest{
			Tenant: tenant, Key: key, NeedsValue: true, Update: update,
		})
		switch response := result.Response.(type) {
		case nil: // Nothing was in the way, or the operation itself has failed.
			return result.Change, err
		case error: // The record cannot be decoded.
			return coord.ChangeID{}, response
		case entry: // A commit is in the way, and the next try may replace it.
			if err := m.apply(ctx, tenant, &response); err != nil {
				return coord.ChangeID{}, err
			}
			finished = response.id
		}
	}
}

// abort deletes the transaction record that a lock points to, if the lock's transaction is still in progress. The
// result is the changes if the transaction has committed, and nil if the transaction will never commit.
func (m *Manager) abort(
	ctx context.Context, meter coord.Meter, tenant string, lock *coord.Lock,
) (map[string]coord.Mutation, error) {
	result, err := m.store.Update(ctx, meter, coord.UpdateRequest{
		Tenant: tenant, Key: coord.RecordKey(lock.Record), NeedsValue: true,
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			// A commit needs the open record too, so only one of the two succeeds. This makes an abort safe even if
			// the owner is alive.
			if held, _ := decodeEntry(&found); held.openFor(lock.ID) {
				return coord.Mutation{Kind: coord.MutationDelete}, nil
			}
			return coord.Mutation{}, found
		},
	})
	if err != nil {
		return nil, fmt.Errorf("abort transaction %v: %w", lock.ID, err)
	}

	found, endedBefore := result.Response.(coord.State)
	if !endedBefore {
		m.count(&m.stats.Aborts, 1)
		return nil, nil
	}

	// The record is absent, belongs to another transaction by now, or holds this transaction's commit.
	held, err := decodeEntry(&found)
	if err != nil {
		return nil, err
	}
	return held.changesOf(lock.ID)
}

package txn

import (
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// unlockTries is how often the unlock of a key is tried.
// Repeats are safe: an unlock affects only one transaction's lock.
const unlockTries = 2

// anyLock lets the next lock of a key join the round of an unlock. The lock may miss a finished write, but the check
// then fails. No other operation has such a check.
func anyLock() coord.Invitation { return coord.Invitation{1} }

// unlocks tracks the running operations that remove one transaction's locks from its keys.
type unlocks struct {
	m       *Manager
	tenant  string
	id      coord.TransactionID
	changes map[string]coord.Mutation
	invites coord.Invitation
	// report is nil unless the owner has to learn its versions from the unlocks. chosen collects those.
	report  changeReport
	chosen  map[string]coord.UpdateResult
	results chan unlockResult // results receives the outcome of unlocking each key, and has room for all.
	guards  []lockedKey       // guards are the changed guards, whose unlocks wait for those of all other keys.
}

// lockedKey is a key that may have a lock, and who pays for removing it.
type lockedKey struct {
	name  string
	meter coord.Meter
}

type unlockResult struct {
	key    lockedKey
	try    int
	update coord.UpdateResult
	err    error
}

// startUnlocks queues the removal of a transaction's locks. changes is nil unless the transaction has committed.
func (m *Manager) startUnlocks(
	tenant string, id coord.TransactionID, keys []lockedKey, changes map[string]coord.Mutation,
) *unlocks {
	u := &unlocks{m: m, tenant: tenant, id: id, changes: changes}
	return u.startAll(keys)
}

// startAll queues the unlocks of some keys, but leaves the changed guards to await. With such a guard, keys must have
// all keys that the transaction changes.
func (u *unlocks) startAll(keys []lockedKey) *unlocks {
	u.results = make(chan unlockResult, len(keys))
	u.chosen = map[string]coord.UpdateResult{}
	for _, key := range keys {
		if changesGuard(u.changes, key.name) {
			u.guards = append(u.guards, key)
			continue
		}
		u.start(key, 1)
	}
	return u
}

func changesGuard(changes map[string]coord.Mutation, key string) bool {
	return coord.IsGuardKey(key) && changes[key].Kind != coord.MutationNone
}

// start queues the operation that unlocks one key, and applies the key's change if there is one. try counts from 1.
func (u *unlocks) start(key lockedKey, try int) {
	change := u.changes[key.name]
	change.Unlock = true
	req := coord.UpdateRequest{
		Tenant: u.tenant, Key: key.name, Locking: true, Invites: u.invites, Above: change.Name.Timestamp,
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			// If the lock is gone, somebody else has unlocked the key, or a plain write has replaced the lock. Going on
			// could undo a later write, or remove the next transaction's lock.
			stillLocked := found.Lock != nil && found.Lock.ID == u.id
			if !stillLocked {
				return coord.Mutation{}, nil
			}
			return effectOn(&found, change), nil
		},
	}

	u.m.store.StartUpdate(context.Background(), key.meter, req, func(result coord.UpdateResult, err error) {
		// The version that has carried the lock of an absent key stays behind, so garbage collection is told of it.
		neverWritten := err == nil && result.Change == coord.ChangeID{}
		if neverWritten && !coord.IsInternalKey(key.name) {
			u.m.options.Placeholder(u.tenant, key.name)
		}
		u.results <- unlockResult{key, try, result, err}
	})
}

// effectOn returns the mutation that an unlock with a change needs.
func effectOn(found *coord.State, change coord.Mutation) coord.Mutation {
	// Deleting a key that was never written changes nothing, and a tombstone would slow down scans for a day.
	neverWritten := found.Change == coord.ChangeID{}
	if neverWritten && change.Kind == coord.MutationDelete {
		return coord.Mutation{Unlock: true}
	}
	return change
}

// await waits for all unlocks. If any unlock has failed, await returns the last failure.
func (u *unlocks) await(ctx context.Context) error {
	err := u.collect(ctx, cap(u.results)-len(u.guards))
	u.report.complete(u.chosen)
	u.report.send()
	if err != nil {
		return err // A search that passed a guard now would overlook the key that is still locked.
	}

	for _, guard := range u.guards {
		u.start(guard, 1)
	}
	return u.collect(ctx, len(u.guards))
}

// collect waits for a number of running unlocks, and returns the last failure.
func (u *unlocks) collect(ctx context.Context, remaining int) (failure error) {
	for remaining > 0 {
		select {
		case result := <-u.results:
			if result.err != nil && result.try < unlockTries {
				u.start(result.key, result.try+1)
				continue
			}
			remaining--
			if u.report != nil && result.err == nil && !result.update.Unchanged {
				u.chosen[result.key.name] = result.update
			}
			if result.err != nil {
				failure = fmt.Errorf("unlock for transaction %v: %w", u.id, result.err)
			}
		case <-ctx.Done():
			return cluster.AbandonError(ctx)
		}
	}
	return failure
}

// apply applies the changes of a commit to the keys that still have the commit's lock, and unlocks the keys.
func (m *Manager) apply(ctx context.Context, tenant string, commit *entry) error {
	changes, err := commit.changesOf(commit.id)
	if err != nil {
		return err
	}
	// The commit's request is gone, and no other one waits for these keys.
	return m.startUnlocks(tenant, commit.id, keysOf(changes, coord.Free{}), changes).await(ctx)
}

// keysOf returns the keys of a commit, for whose unlocks one meter pays.
func keysOf(changes map[string]coord.Mutation, meter coord.Meter) (keys []lockedKey) {
	for name := range changes {
		keys = append(keys, lockedKey{name, meter})
	}
	return keys
}

package txn

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// abortAfter is how long a transaction may keep other requests waiting before being aborted.
const abortAfter = time.Second

// verdict is what this coordinator knows about the end of a transaction. The pollers of the transaction's keys (type
// wait) share one verdict, so that only one reads the transaction record. waits.mu guards the fields that change.
type verdict struct {
	lock  *coord.Lock
	found time.Time // found is when the first lock of the transaction was found.
	users int

	asking  bool
	asked   time.Time
	failure error // failure is the error of the last attempt to learn the transaction's outcome.
	ended   bool
	changes map[string]coord.Mutation // changes are the transaction's writes by key, or nil unless it has committed.
}

// join returns what the pollers of locked keys jointly know about the outcome of lock's transaction. w is the poller
// that has found lock. earlier is w's previous result of join, or nil, and is released.
func (ws *waits) join(earlier *verdict, w *wait, lock *coord.Lock) *verdict {
	if earlier != nil && earlier.lock.ID == lock.ID {
		return earlier
	}
	ws.leave(earlier)
	ws.mu.Lock()
	defer ws.mu.Unlock()
	v := ws.verdicts[lock.ID]
	if v == nil {
		v = &verdict{lock: lock, found: time.Now()}
		if w.followed == lock.ID {
			v.found = w.found
		}
		ws.verdicts[lock.ID] = v
	}
	v.users++
	return v
}

// leave drops a reference to v, the shared knowledge about a transaction's outcome. v may be nil.
func (ws *waits) leave(v *verdict) {
	if v == nil {
		return
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if v.users--; v.users == 0 {
		delete(ws.verdicts, v.lock.ID)
	}
}

// resolve removes the key's lock if the lock's transaction has ended, and aborts a transaction that takes too long.
func (w *wait) resolve(v *verdict, trip time.Duration) error {
	m, age := w.m, time.Since(v.found)
	if age < graceTrips*trip {
		return nil
	}
	m.waits.mu.Lock()
	if !v.ended && !v.asking && time.Since(v.asked) >= max(trip, min(age/graceTrips, maxPause)/2) {
		v.asking = true
		m.waits.mu.Unlock()
		changes, ended, err := m.ask(m.life, w.tenant, v.lock, age >= abortAfter)
		m.waits.mu.Lock()
		v.asking, v.asked, v.changes, v.ended, v.failure = false, time.Now(), changes, ended && err == nil, err
	}
	ended, err := v.ended, v.failure
	m.waits.mu.Unlock()
	if ended {
		err = m.startUnlocks(w.tenant, v.lock.ID, []string{w.key}, v.changes).await(m.life)
	}
	m.waits.mu.Lock()
	defer m.waits.mu.Unlock()
	w.failure = err
	return err
}

// ask finds out whether the transaction of a lock has ended, and returns the changes of a committed transaction.
// If abort is set, an open transaction is aborted.
func (m *Manager) ask(
	ctx context.Context, tenant string, lock *coord.Lock, abort bool,
) (changes map[string]coord.Mutation, ended bool, err error) {
	if abort {
		changes, err = m.abort(ctx, tenant, lock)
		return changes, true, err
	}
	found, err := m.store.Read(ctx, coord.ReadRequest{
		Tenant: tenant, Key: coord.RecordKey(lock.Record), Level: coord.Quorum,
	}, protocol.ReadOptions{})
	if unlessAbsent(err) != nil {
		return nil, false, err
	}
	held, err := decodeEntry(new(found.State(err == nil)))
	if err != nil {
		return nil, false, err
	}
	changes, err = held.changesOf(lock.ID)
	return changes, abort || !held.openFor(lock.ID), err
}

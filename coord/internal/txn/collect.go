package txn

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// The window is the number of keys that a transaction locks or reads at once. A value's size is unknown until the
// value has arrived, so the window starts small, grows with each small value, and shrinks with each large value.
const (
	minWindow   = 4
	firstWindow = 32
	maxWindow   = 256
	largeValue  = coord.MaxCollectedBytes / maxWindow
)

// finding is the result of locking or reading one key of a transaction.
type finding struct {
	key   *key
	state coord.State
	err   error
}

// gather starts an operation for each key, and passes each result to take. window is the initial number of operations
// in flight. If gather fails, the operations in flight continue, and their results are dropped.
func (t *transaction) gather(keys []*key, window int, start func(*key, chan<- finding), take func(*finding) error) error {
	most := max(window, maxWindow)
	findings := make(chan finding, min(len(keys), most))
	for started, ended := 0, 0; ended < len(keys); ended++ {
		for ; started < len(keys) && started-ended < window; started++ {
			start(keys[started], findings)
		}
		select {
		case f := <-findings:
			if err := take(&f); err != nil {
				return err
			}
			if window = min(window+2, most); len(f.state.Value) > largeValue {
				window = max(window/2, minWindow)
			}
		case <-t.ctx.Done():
			return cluster.AbandonError(t.ctx)
		}
	}
	return nil
}

// collect locks the writable keys and reads the others, unless already done. A key that another request holds is left
// for a later call.
func (t *transaction) collect() error {
	began, size := time.Now(), 0
	defer func() { t.collectTook = time.Since(began) }()
	missing := slices.DeleteFunc(slices.Clone(t.keys), func(k *key) bool { return k.collected })
	for _, k := range missing {
		k.state = coord.State{}
	}
	for _, k := range t.keys {
		size += len(k.state.Value)
	}
	options := t.claiming(protocol.ReadOptions{})
	return t.gather(missing, firstWindow, func(k *key, to chan<- finding) {
		if k.writable {
			t.startLock(k, to)
		} else {
			t.startRead(k, t.Deadline, options, to)
		}
	}, func(f *finding) error {
		if f.err != nil {
			return f.err
		}
		if f.key.collected = t.notice(f.key, &f.state); f.key.collected {
			f.key.state = f.state
			size += len(f.state.Value)
		}
		if size > coord.MaxCollectedBytes {
			return fmt.Errorf("%w: want keys whose values have at most %d bytes (%d MiB)", coord.ErrTransactionLimit, coord.MaxCollectedBytes, coord.MaxCollectedBytes>>20)
		}
		if t.Collected != nil {
			return t.Collected(size)
		}
		return nil
	})
}

// startLock locks a key, unless the key has another lock or an earlier request has claimed it (coord.Priority).
// The channel receives the key's state after the operation.
func (t *transaction) startLock(k *key, to chan<- finding) {
	k.tried = true
	lock := t.record.lock
	t.m.store.StartUpdate(context.Background(), coord.UpdateRequest{
		Tenant: t.Tenant, Key: k.name, Locking: true, NeedsValue: true,
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			if found.Lock != nil || found.Priority.Before(lock.Since) {
				return coord.Mutation{}, found
			}
			found.Lock = lock
			return coord.Mutation{Lock: lock}, found
		},
	}, func(r coord.UpdateResult, err error) {
		state, _ := r.Response.(coord.State)
		to <- finding{k, state, err}
	})
}

func (t *transaction) startRead(k *key, deadline time.Time, options protocol.ReadOptions, to chan<- finding) {
	t.m.store.StartRead(context.Background(), coord.ReadRequest{Tenant: t.Tenant, Key: k.name, Level: coord.Quorum, Deadline: deadline}, options, &finder{k, to})
}

// finder receives the result of a read.
type finder struct {
	key *key
	to  chan<- finding
}

// Written implements coord.Waiter, and is never called.
func (*finder) Written(coord.WriteResult, error) {}

// Found implements coord.Waiter.
func (f *finder) Found(r coord.ReadResult, err error) {
	f.to <- finding{f.key, r.State(err == nil), unlessAbsent(err)}
}

// unlessAbsent returns the error of a read, or nil if the error only says that the key was not found.
func unlessAbsent(err error) error {
	if errors.Is(err, coord.ErrKeyNotFound) {
		return nil
	}
	return err
}

// notice records any lock, and any other request's claim, that was found on a key. The result reports whether the
// transaction can use the key: a writable key must have the transaction's own lock, and any other key no lock.
func (t *transaction) notice(k *key, found *coord.State) bool {
	lock := found.Lock
	k.locked, k.obstacle = lock != nil && t.record != nil && lock.ID == t.record.lock.ID, 0
	if k.locked || !k.writable && lock == nil {
		return true
	}
	if lock != nil {
		k.obstacle = lock.Since
		t.m.Follow(t.Tenant, k.name, lock.ID)
	}
	if k.writable && found.Priority.Before(t.since) && found.Priority.Before(k.obstacle) {
		k.obstacle = found.Priority.Since
	}
	return false
}

// check reads the versions of all keys and of the transaction record again, without values, and checks expiry at now.
// Changed keys must be locked or read anew. If the record shows that the transaction was aborted, the attempt ends.
func (t *transaction) check(now time.Time) error {
	began := time.Now()
	defer func() { t.checkTook = time.Since(began) }()
	heads := protocol.ReadOptions{HeadOnly: true, At: now}
	claiming := t.claiming(heads)
	keys, record := t.keys, finding{}
	if t.record != nil {
		record.key = &key{name: t.record.key}
		keys = append(slices.Clip(keys), record.key)
	}
	err := t.gather(keys, len(keys), func(k *key, to chan<- finding) {
		if k == record.key {
			t.startRead(k, t.recordDeadline(), heads, to)
		} else {
			t.startRead(k, t.Deadline, claiming, to)
		}
	}, func(f *finding) error {
		switch k := f.key; {
		case k == record.key:
			record = *f
		case f.err != nil:
			return f.err
		default:
			same := f.state.Change == k.state.Change
			k.collected = t.notice(k, &f.state) && same && k.collected
		}
		return nil
	})
	switch {
	case err != nil || t.record == nil:
		return err
	case record.err != nil:
		return t.distrustRecord(record.err)
	case record.state.Change != t.record.change:
		t.release(nil)
	}
	return nil
}

package txn

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/panics"
)

// Read returns the value of a key, or coord.ErrKeyNotFound. If the key is locked, Read waits for the lock to go.
func (m *Manager) Read(ctx context.Context, meter coord.Meter, req coord.ReadRequest) (coord.ReadResult, error) {
	return m.read(ctx, meter, req, protocol.ReadOptions{})
}

func (m *Manager) read(
	ctx context.Context, meter coord.Meter, req coord.ReadRequest, options protocol.ReadOptions,
) (coord.ReadResult, error) {
	found, err := m.store.Read(ctx, meter, req, options)
	if found.Lock == nil {
		return found, err
	}
	return m.readAfterLock(ctx, meter, req, options, found, err)
}

// StartRead is like Read, but returns at once.
func (m *Manager) StartRead(ctx context.Context, meter coord.Meter, req coord.ReadRequest, w coord.Waiter) {
	r := m.readers.Get().(*reader)
	*r = reader{w, ctx, m, meter, req}
	m.store.StartRead(ctx, meter, req, protocol.ReadOptions{}, r)
}

// reader passes the result of a read to the Waiter. If the key is locked, the reader first waits for the lock.
type reader struct {
	coord.Waiter
	ctx   context.Context
	m     *Manager
	meter coord.Meter
	req   coord.ReadRequest
}

// Found implements coord.Waiter.
func (r *reader) Found(found coord.ReadResult, err error) {
	if found.Lock != nil {
		go r.wait(found, err)
		return
	}

	m := r.m
	w := r.Waiter
	*r = reader{}
	m.readers.Put(r)
	w.Found(found, err)
}

// wait passes on the result once the lock is gone. The Waiter is called even after a panic.
func (r *reader) wait(found coord.ReadResult, err error) {
	defer func() { r.Waiter.Found(found, err) }()
	defer panics.Handle(func(fault error) {
		found = coord.ReadResult{}
		err = fault
	})
	found, err = r.m.readAfterLock(r.ctx, r.meter, r.req, protocol.ReadOptions{}, found, err)
}

// readAfterLock continues a read that has found a lock, until that lock is gone. found and err are that read's results.
//
// The read must wait even for an uncommitted transaction. A plain write may have replaced another of its locks, and
// so come after the transaction. If that write's client then read the old value here, it would also come before.
func (m *Manager) readAfterLock(
	ctx context.Context, meter coord.Meter, req coord.ReadRequest, options protocol.ReadOptions,
	found coord.ReadResult, err error,
) (coord.ReadResult, error) {
	m.count(&m.stats.Waits, 1)
	ctx, cancel := withTimeLimit(ctx, req.Deadline, m.options.ReadTimeout, errLocked)
	defer cancel()
	req.Trace = nil // Only the first read is traced, not the rereads after waiting for the lock.

	// A read at level one may be stale. So it waits only briefly, and then returns the value under the lock.
	waitCtx := ctx
	levelOne := req.Level == coord.One || (req.Level == coord.LevelDefault && m.options.DefaultLevel == coord.One)
	if levelOne {
		deadline, _ := ctx.Deadline()
		timeout := min(graceTrips*m.trip(req.Tenant, req.Key), time.Until(deadline)/2)
		waitCtx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}

	first := found
	for {
		waitErr := m.await(waitCtx, meter, address{req.Tenant, req.Key}, waiter{lock: first.Lock.ID})
		if waitErr != nil {
			if levelOne {
				return found, err
			}
			return coord.ReadResult{}, waitErr
		}

		// Expiry is judged as of the first read, because a transaction that has locked the key since then may be
		// extending the TTL.
		now := m.options.Wall()
		options.At = first.Now
		found, err = m.store.Read(ctx, meter, req, options)
		switch {
		case found.Lock != nil && found.Lock.ID == first.Lock.ID:
			continue // A wait can end early, for example after a failed poll of the key.
		case found.Lock != nil && found.JustExpired:
			// The clock of this lock's transaction may be behind, so that it is extending the TTL.
		case found.Lock != nil:
			// This lock was set during the request, so the value under it was current during the request.
			return found, err
		case unlessAbsent(err) != nil:
			// The read has failed. An absent key is a result, not a failure.
			return found, err
		case found.Expires == 0 || now.UnixNano() < found.Expires:
			found.Now = now // The result also holds at the current time.
			return found, err
		}

		// The value has expired by now. It may have been written after the first read, so it cannot be returned as of
		// that read. Nor is it absent yet: only a read at the current time makes the replicas agree on the expiry.
		options.At = time.Time{}
		found, err = m.store.Read(ctx, meter, req, options)
		if found.Lock == nil {
			return found, err
		}
		first = found // The transaction with this new lock may be extending the TTL, so the wait begins again.
	}
}

// settleWindow is how many keys Settle reads at once.
const settleWindow = 64

// Settle replaces each locked or undecided version by the version that a quorum read finds after waiting for any lock.
// The new version may have a later lock. Values may be omitted if headOnly is set.
func (m *Manager) Settle(
	ctx context.Context, meter coord.Meter, tenant string, keys []coord.KeyVersion, headOnly bool,
) error {
	_, err := m.settle(ctx, meter, tenant, keys, protocol.ReadOptions{HeadOnly: headOnly})
	return err
}

// SettleUpTo is like Settle, but omits the values above maxValue bytes, and yields to no claim, which may be its own.
// omitted[i] is set if keys[i] lacks its value.
func (m *Manager) SettleUpTo(
	ctx context.Context, meter coord.Meter, tenant string, keys []coord.KeyVersion, maxValue int,
) (omitted []bool, err error) {
	return m.settle(ctx, meter, tenant, keys, protocol.ReadOptions{MaxValue: maxValue, Urgent: true})
}

func (m *Manager) settle(
	ctx context.Context, meter coord.Meter, tenant string, keys []coord.KeyVersion, common protocol.ReadOptions,
) (omitted []bool, err error) {
	omitted = make([]bool, len(keys))
	tasks, ctx := errgroup.WithContext(ctx)
	tasks.SetLimit(settleWindow)
	for i := range keys {
		k := &keys[i]
		if k.Version.Lock == nil && !k.Undecided {
			continue
		}

		tasks.Go(func() (fault error) {
			defer panics.Catch(&fault)
			options := common
			options.Transfer = &protocol.Transfer{Awaited: true}
			req := coord.ReadRequest{Tenant: tenant, Key: k.Key, Level: coord.Quorum}
			_, err := m.read(ctx, meter, req, options)
			if unlessAbsent(err) != nil {
				return err
			}
			k.Version = options.Transfer.Version
			omitted[i] = options.Transfer.Omitted
			return nil
		})
	}
	return omitted, tasks.Wait()
}

// inspectTimeout is how long LockOf waits for a replica that does not respond.
const inspectTimeout = protocol.RequestStragglerWait

// LockOf returns the lock of a key, or nil. LockOf uses the highest versions of the key and of the transaction record
// among the replicas that respond, and changes nothing.
func (m *Manager) LockOf(ctx context.Context, tenant, key string) (*coord.LockStatus, error) {
	version, err := m.highest(ctx, tenant, key)
	if err != nil || version.Lock == nil {
		return nil, err
	}

	// The lock is worth reporting even if its record cannot be read.
	status := &coord.LockStatus{Lock: *version.Lock}
	status.State, status.Err = m.stateOf(ctx, tenant, version.Lock)
	return status, nil
}

// stateOf returns the state of a lock's transaction, for coord.LockStatus.
func (m *Manager) stateOf(ctx context.Context, tenant string, lock *coord.Lock) (string, error) {
	version, err := m.highest(ctx, tenant, coord.RecordKey(lock.Record))
	if err != nil {
		return "", err
	}
	held, err := decodeVersion(&version)
	if err != nil {
		return "", err
	}

	switch {
	case held.id != lock.ID: // The record was deleted or reused.
		return "aborted", nil
	case held.committed:
		return "committed", nil
	default:
		return "open", nil
	}
}

// highest returns the highest version of a key among the replicas that respond, and fails if no replica responds.
func (m *Manager) highest(ctx context.Context, tenant, key string) (highest coord.Version, err error) {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()

	copies, err := m.store.Inspect(ctx, tenant, key)
	responded := false
	for _, c := range copies {
		if c.Err == nil {
			responded = true
		}
		err = errors.Join(err, c.Err)
		if c.Highest {
			highest = c.Version
		}
	}

	if responded {
		return highest, nil
	}
	return highest, err
}

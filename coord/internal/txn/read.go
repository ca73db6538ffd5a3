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
func (m *Manager) Read(ctx context.Context, req coord.ReadRequest) (coord.ReadResult, error) {
	return m.read(ctx, req, protocol.ReadOptions{})
}

func (m *Manager) read(
	ctx context.Context, req coord.ReadRequest, options protocol.ReadOptions,
) (coord.ReadResult, error) {
	found, err := m.store.Read(ctx, req, options)
	if found.Lock == nil {
		return found, err
	}
	return m.readPast(ctx, req, options, found, err)
}

// StartRead is like Read, but returns at once.
func (m *Manager) StartRead(ctx context.Context, req coord.ReadRequest, w coord.Waiter) {
	r := m.readers.Get().(*reader)
	*r = reader{w, ctx, m, req}
	m.store.StartRead(ctx, req, protocol.ReadOptions{}, r)
}

// reader passes the result of a read to the Waiter. If the key is locked, the reader first waits for the lock.
type reader struct {
	coord.Waiter
	ctx context.Context
	m   *Manager
	req coord.ReadRequest
}

// Found implements coord.Waiter.
func (r *reader) Found(found coord.ReadResult, err error) {
	if found.Lock != nil {
		go r.wait(found, err)
		return
	}
	m, w := r.m, r.Waiter
	*r = reader{}
	m.readers.Put(r)
	w.Found(found, err)
}

func (r *reader) wait(found coord.ReadResult, err error) {
	defer func() { r.Waiter.Found(found, err) }()
	defer panics.Handle(func(fault error) { found, err = coord.ReadResult{}, fault })
	found, err = r.m.readPast(r.ctx, r.req, protocol.ReadOptions{}, found, err)
}

// readPast continues a read that has found a lock, until that lock is gone. The read must wait even for an uncommitted
// transaction, which may already be ordered before an unconditional write that has replaced another of its locks (see
// the package comment). The read need not wait for a later lock: such a lock was set during the read, so the value
// under the lock was current during the read.
func (m *Manager) readPast(
	ctx context.Context, req coord.ReadRequest, options protocol.ReadOptions, found coord.ReadResult, err error,
) (coord.ReadResult, error) {
	m.count(&m.stats.Waits, 1)
	ctx, cancel := bound(ctx, req.Deadline, m.options.ReadTimeout, errLocked)
	defer cancel()
	waiting := ctx
	one := req.Level == coord.One || req.Level == coord.LevelDefault && m.options.DefaultLevel == coord.One
	if one {
		deadline, _ := ctx.Deadline()
		waiting, cancel = context.WithTimeout(ctx,
			min(graceTrips*m.store.Trip(req.Tenant, req.Key), time.Until(deadline)/2))
		defer cancel()
	}
	req.Trace = nil // Only the first read is traced, not the rereads after waiting for the lock.
	for first := found; ; {
		if failure := m.await(waiting, address{req.Tenant, req.Key}, waiter{lock: first.Lock.ID}); failure != nil {
			if one {
				return found, err
			}
			return coord.ReadResult{}, failure
		}
		// Expiry is checked as of the first read, because a transaction that locked the key since may be extending the TTL.
		now := m.options.Wall()
		options.At = first.Now
		found, err = m.store.Read(ctx, req, options)
		switch {
		case found.Lock != nil && found.Lock.ID == first.Lock.ID:
		case found.Lock != nil || unlessAbsent(err) != nil:
			return found, err
		case found.Expires == 0 || now.UnixNano() < found.Expires:
			found.Now = now
			return found, err
		default: // The value has expired by now, but may postdate the first read, so a read at the current time decides.
			options.At = time.Time{}
			if found, err = m.store.Read(ctx, req, options); found.Lock == nil {
				return found, err
			}
			first = found
		}
	}
}

// settleWindow is how many keys Settle reads at once.
const settleWindow = 64

// Settle replaces each locked or undecided version by the version that a quorum read finds after waiting for any lock.
// The new version may have a later lock. Values may be omitted if headOnly is set.
func (m *Manager) Settle(ctx context.Context, tenant string, keys []coord.KeyVersion, headOnly bool) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(settleWindow)
	for i := range keys {
		k := &keys[i]
		if k.Version.Lock == nil && !k.Undecided {
			continue
		}
		group.Go(func() (fault error) {
			defer panics.Catch(&fault)
			found := &protocol.Transfer{Awaited: true}
			req := coord.ReadRequest{Tenant: tenant, Key: k.Key, Level: coord.Quorum}
			_, err := m.read(ctx, req, protocol.ReadOptions{Transfer: found, HeadOnly: headOnly})
			if unlessAbsent(err) != nil {
				return err
			}
			k.Version = found.Version
			return nil
		})
	}
	return group.Wait()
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
	status := &coord.LockStatus{Lock: *version.Lock}
	var held entry
	if version, status.Err = m.highest(ctx, tenant, coord.RecordKey(status.Record)); status.Err == nil {
		held, status.Err = decodeEntry(&coord.State{
			Exists: version.Exists() && !version.Tombstone, Value: version.Value,
		})
	}
	switch {
	case status.Err != nil:
	case held.id != status.ID:
		status.State = "aborted"
	case held.committed:
		status.State = "committed"
	default:
		status.State = "open"
	}
	return status, nil
}

// highest returns the highest version of a key among the replicas that respond, and fails if no replica responds.
func (m *Manager) highest(ctx context.Context, tenant, key string) (highest coord.Version, err error) {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	copies, err := m.store.Inspect(ctx, tenant, key)
	responded := false
	for _, c := range copies {
		responded, err = responded || c.Err == nil, errors.Join(err, c.Err)
		if c.Highest {
			highest = c.Version
		}
	}
	if responded {
		return highest, nil
	}
	return highest, err
}

package backends

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/backends/rollback"
	"github.com/pairdb/coordinator/coord"
)

// Records is Redis or Badger as the store that decides requests, before coord.ClusterVersion9. It opens the store at
// the first call, and the engine closes it at the upgrade. So a newer cluster never checks Redis's settings or Badger's
// generation. Records implements coord.Idempotency, and is safe for concurrent use.
type Records struct {
	open func() (*rollback.Detector, error)

	store  atomic.Pointer[rollback.Detector] // store is nil until an opening has succeeded, and stays after Close.
	asked  atomic.Bool                       // asked is set by the first call.
	closed atomic.Bool

	mu       sync.Mutex // mu is held to open and to close the store.
	failure  error      // failure is the error of the last opening.
	failedAt time.Time
}

// reopenPause is the time between two attempts to open a store.
const reopenPause = time.Second

var errClosed = errors.New("the store is closed")

// with calls a step with the open store.
func (r *Records) with(step func(coord.Idempotency) error) error {
	store, err := r.get()
	if err != nil {
		return fmt.Errorf("%w: %w", coord.ErrIdempotencyUnavailable, err)
	}
	return step(store)
}

func (r *Records) get() (*rollback.Detector, error) {
	if store := r.Opened(); store != nil {
		return store, nil // After Close, the store itself refuses.
	}
	r.asked.Store(true)

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed.Load() {
		return nil, errClosed
	}
	if r.Opened() == nil && time.Since(r.failedAt) >= reopenPause {
		store, err := r.open()
		r.store.Store(store)
		r.failure = err
		r.failedAt = time.Now()
	}
	return r.Opened(), r.failure
}

// inUse reports whether the store was asked for, and is still needed.
func (r *Records) inUse() bool { return r.asked.Load() && !r.closed.Load() }

// Opened returns the store, also after Close, or nil if it was never opened.
func (r *Records) Opened() *rollback.Detector { return r.store.Load() }

// Reserve implements coord.Idempotency.
func (r *Records) Reserve(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint,
	attempt coord.AttemptID, lease time.Duration,
) (record coord.IdempotencyRecord, err error) {
	err = r.with(func(store coord.Idempotency) (err error) {
		record, err = store.Reserve(ctx, key, fp, attempt, lease)
		return err
	})
	return record, err
}

// AssignVersion implements coord.Idempotency.
func (r *Records) AssignVersion(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint,
	attempt coord.AttemptID, version coord.Head, response []byte,
) (record coord.IdempotencyRecord, err error) {
	err = r.with(func(store coord.Idempotency) (err error) {
		record, err = store.AssignVersion(ctx, key, fp, attempt, version, response)
		return err
	})
	return record, err
}

// Complete implements coord.Idempotency.
func (r *Records) Complete(
	ctx context.Context, key coord.IdempotentRequest, version coord.Head, level coord.Level,
) error {
	return r.with(func(store coord.Idempotency) error { return store.Complete(ctx, key, version, level) })
}

// Release implements coord.Idempotency.
func (r *Records) Release(ctx context.Context, key coord.IdempotentRequest, attempt coord.AttemptID) error {
	return r.with(func(store coord.Idempotency) error { return store.Release(ctx, key, attempt) })
}

// Retract implements coord.Idempotency.
func (r *Records) Retract(
	ctx context.Context, key coord.IdempotentRequest, attempt coord.AttemptID, version coord.Head,
) error {
	return r.with(func(store coord.Idempotency) error { return store.Retract(ctx, key, attempt, version) })
}

// Ping implements coord.Idempotency.
func (r *Records) Ping(ctx context.Context) error {
	return r.with(func(store coord.Idempotency) error { return store.Ping(ctx) })
}

// Close implements coord.Idempotency, and may be repeated. It needs the metadata store to be open.
func (r *Records) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed.Load() {
		return nil
	}
	defer r.closed.Store(true) // Only then may a ping open Badger's directory again.
	if store := r.Opened(); store != nil {
		return store.Close()
	}
	return nil
}

// newRecords returns the store of chosen, which is o or its previous store. It is watched for lost records.
func (s *Stores) newRecords(o, chosen *Options) *Records {
	name := s.name(o)
	if o.Previous != nil {
		name += "/" + chosen.Place() // Samples that were looked up in the other store would be reported as lost.
	}
	return &Records{open: func() (*rollback.Detector, error) {
		store, err := chosen.openIdempotency(s.Metadata)
		if err != nil {
			return nil, err
		}
		return rollback.Watch(rollback.Options{
			Store: store, TTL: o.IdempotencyTTL, Wall: o.Wall, Checkpoints: s.Metadata, NodeID: name, Warn: o.Lost,
		}), nil
	}}
}

// previousRecords returns the store that o.Previous chooses, or nil.
func (s *Stores) previousRecords(o *Options) *Records {
	if o.Previous == nil || o.Previous.Place() == coord.ClusterStore {
		return nil
	}
	previous := *o.Previous
	previous.Wall = o.Wall
	previous.InMemory = o.InMemory
	return s.newRecords(o, &previous)
}

package badger

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/dgraph-io/badger/v4"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/idempotency"
)

// Idempotency implements coord.Idempotency in a Badger database, for the one coordinator that has the directory
// open. Idempotency is safe for concurrent use.
//
// One goroutine owns the database, so each call is atomic without locks. The goroutine commits all waiting calls
// in one transaction with one sync. Only AssignVersion and Retract wait for a commit (see deferred).
type Idempotency struct {
	opts   IdempotencyOptions
	db     *badger.DB
	broken bool // broken is set after a failed commit, until the database is opened again.
	disk   *diskGuard
	failed func() error // failed lets tests make commits fail.

	deferred deferred
	maxBatch int // maxBatch is how many queued calls may share one Badger transaction.

	directory directory
	// changed is set if an idempotency record has changed since directory.Generation was last incremented.
	changed bool
	saving  sync.WaitGroup // saving tracks the goroutines that save directory.Generation in the metadata store.

	mu     sync.RWMutex // mu is read-locked to send on the channel calls, and locked by Close.
	closed bool
	calls  chan *recordCall
	ended  chan error // ended receives the result of closing the database.

	closeOnce sync.Once
	closeErr  error
}

// Reserve implements coord.Idempotency.
func (c *Idempotency) Reserve(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint,
	attempt coord.AttemptID, lease time.Duration,
) (coord.IdempotencyRecord, error) {
	return c.do(ctx, "reserve", &key, func(r *storedRecord, now time.Time) {
		if r.State == 0 {
			*r = storedRecord{
				coord.IdempotencyRecord{State: coord.RecordReserved, Fingerprint: fp, Attempt: attempt}, now.Add(lease),
			}
		}
	})
}

// AssignVersion implements coord.Idempotency.
func (c *Idempotency) AssignVersion(
	ctx context.Context, key coord.IdempotentRequest, _ coord.Fingerprint,
	attempt coord.AttemptID, version coord.Head, response []byte,
) (coord.IdempotencyRecord, error) {
	if _, err := idempotency.EncodeAssigned(&version, response); err != nil {
		return coord.IdempotencyRecord{}, err
	}
	return c.do(ctx, "assign version in", &key, func(r *storedRecord, now time.Time) {
		if r.State == coord.RecordReserved && r.Attempt == attempt {
			r.State = coord.RecordAssigned
			r.Version = version
			r.Response = response
			r.ends = now.Add(c.opts.TTL)
		}
	})
}

// Complete implements coord.Idempotency.
func (c *Idempotency) Complete(
	ctx context.Context, key coord.IdempotentRequest, version coord.Head, level coord.Level,
) error {
	if err := idempotency.CheckLevel(level); err != nil {
		return err
	}
	_, err := c.do(ctx, "complete", &key, func(r *storedRecord, _ time.Time) {
		if r.State >= coord.RecordAssigned && r.Level < level && r.Version.Compare(&version) == 0 {
			r.State = coord.RecordDone
			r.Level = level
		}
	})
	return err
}

// Release implements coord.Idempotency.
func (c *Idempotency) Release(ctx context.Context, key coord.IdempotentRequest, attempt coord.AttemptID) error {
	_, err := c.do(ctx, "release", &key, func(r *storedRecord, _ time.Time) {
		if r.State == coord.RecordReserved && r.Attempt == attempt {
			*r = storedRecord{}
		}
	})
	return err
}

// Retract implements coord.Idempotency.
func (c *Idempotency) Retract(
	ctx context.Context, key coord.IdempotentRequest, attempt coord.AttemptID, version coord.Head,
) error {
	_, err := c.do(ctx, "retract", &key, func(r *storedRecord, _ time.Time) {
		if r.State == coord.RecordAssigned && r.Attempt == attempt && r.Version.Compare(&version) == 0 {
			*r = storedRecord{}
		}
	})
	return err
}

// Ping implements coord.Idempotency. Ping reads from the database, and also fails if the disk is full.
func (c *Idempotency) Ping(ctx context.Context) error {
	_, err := c.do(ctx, "ping", &coord.IdempotentRequest{}, func(*storedRecord, time.Time) {})
	if full := c.diskFull(); err == nil && full != nil {
		return fmt.Errorf("%w: %w", coord.ErrWritesRefused, full)
	}
	return err
}

func (c *Idempotency) diskFull() error {
	if err := c.disk.want(c.disk.minFree); err != nil {
		return fmt.Errorf("%w: %w", coord.ErrIdempotencyUnavailable, err)
	}
	return nil
}

package badger

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dgraph-io/badger/v4"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/idempotency"
)

const (
	maxWaitingCalls = 4096
	// maxCallBatch is how many calls may share a Badger transaction, which must fit into a fraction of the memtable.
	maxCallBatch   = 256
	diskCheckEvery = time.Second
)

var (
	errIdempotencyClosed = errors.New("the store is closed")
	errTooManyCalls      = errors.New("too many calls are waiting")
)

// recordCall is a queued change of one idempotency record, which the goroutine that owns the database will apply.
type recordCall struct {
	ctx context.Context
	key recordKey
	// change edits the idempotency record, which is zero if missing or expired.
	change func(r *storedRecord, now time.Time)
	result coord.IdempotencyRecord
	err    error
	done   chan struct{} // done is closed when the call is committed or has failed.
}

// do queues a change of an idempotency record for the goroutine that owns the database, and returns the changed record.
func (c *Idempotency) do(
	ctx context.Context, doing string, key *coord.IdempotentRequest, change func(*storedRecord, time.Time),
) (coord.IdempotencyRecord, error) {
	call := &recordCall{ctx: ctx, key: idempotency.Hash(key), change: change, done: make(chan struct{})}
	err := ctx.Err()
	if err == nil {
		err = c.send(call)
	}
	if err == nil {
		select {
		case <-call.done:
			err = call.err
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	if err != nil {
		return coord.IdempotencyRecord{}, fmt.Errorf("%w: %s idempotency record: %w",
			coord.ErrIdempotencyUnavailable, doing, err)
	}
	return call.result, nil
}

func (c *Idempotency) send(call *recordCall) error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.closed {
		return errIdempotencyClosed
	}
	select {
	case c.calls <- call:
		return nil
	default:
		return errTooManyCalls
	}
}

// run applies the queued changes of idempotency records, in batches, until the store is closed.
func (c *Idempotency) run() {
	check := time.NewTicker(diskCheckEvery)
	raise := time.NewTicker(raiseEvery)
	defer check.Stop()
	defer raise.Stop()
	for {
		select {
		case call, ok := <-c.calls:
			if !ok {
				c.ended <- c.end()
				return
			}
			batch := []*recordCall{call}
			for range min(len(c.calls), c.maxBatch-1) {
				batch = append(batch, <-c.calls)
			}
			c.handle(batch)
		case <-check.C:
			c.warn(c.disk.poll())
			c.deferred.expire(c.opts.Wall())
			c.warn(c.flush(c.deferred.completed))
		case <-raise.C:
			c.raiseIfChanged()
		}
	}
}

func (c *Idempotency) warn(err error) {
	if err != nil && c.opts.Warn != nil {
		c.opts.Warn(err.Error())
	}
}

// handle applies queued changes of idempotency records in order, in one Badger transaction.
func (c *Idempotency) handle(batch []*recordCall) {
	err := c.open()
	if err == nil {
		txn := c.db.NewTransaction(true)
		changed := false
		for _, call := range batch {
			call.err = call.ctx.Err()
			if call.err == nil {
				var changes bool
				changes, call.err = c.apply(txn, call)
				changed = changed || changes
			}
		}
		if changed || len(c.deferred.completed) >= c.maxBatch {
			err = c.commitWith(txn, c.deferred.completed)
		}
		txn.Discard()
	}
	c.broken = c.broken || err != nil
	for _, call := range batch {
		if call.err == nil {
			call.err = err
		}
		close(call.done)
	}
}

func (c *Idempotency) commit(txn *badger.Txn) error {
	c.changed = true
	if c.failed != nil {
		if err := c.failed(); err != nil {
			return err
		}
	}
	return txn.Commit()
}

// apply makes one queued change of an idempotency record, and reports whether it wrote to the Badger transaction.
func (c *Idempotency) apply(txn *badger.Txn, call *recordCall) (changed bool, err error) {
	now := c.opts.Wall()
	if err := c.older(now); err != nil {
		return false, err
	}

	// A deferred record is newer than the stored one.
	before, isDeferred := c.deferred.get(call.key)
	if !isDeferred {
		if before, err = getRecord(txn, call.key[:]); err != nil {
			return false, err
		}
	}
	if !now.Before(before.ends) {
		// The record has ended, even if Badger has not removed it yet.
		before = storedRecord{}
	}

	after := before
	call.change(&after, now)
	call.result = after.IdempotencyRecord
	if after.State == before.State && after.Level == before.Level {
		return false, nil
	}

	if after.State == 0 && isDeferred {
		c.deferred.remove(call.key)
		return false, nil
	}
	if after.State == 0 {
		// A removal may use half of the free space that is kept, so that it works while new records are refused.
		if err := c.disk.want(c.disk.minFree / 2); err != nil {
			return false, err
		}
		return true, txn.Delete(call.key[:])
	}

	if err := c.diskFull(); err != nil {
		return false, err
	}
	if after.State == coord.RecordReserved && after.ends.Sub(now) > maxDeferredLease {
		c.deferred.remove(call.key)
	} else if c.deferred.put(call.key, after) {
		return false, nil
	}
	return true, c.setRecord(txn, call.key, &after, now)
}

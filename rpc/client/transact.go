package client

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"
)

// Transact runs f as an optimistic transaction: the changes take effect together, and only if no key that f
// read has changed since. Otherwise f runs again, so f must have no other effects.
//
// After a conflict, the calls of one Client that read and change the same key take turns, in the order of arrival.
// Shortly before ctx or Options.Timeout ends, a call stops trying, and fails with ErrContention and NotApplied.
// That error also matches ErrConditionNotMet.
//
// A run of f may see keys at different moments. So an error or a panic of f reaches the caller only after
// verifying that the run's reads were consistent. The run's changes are then discarded. For the same reason, f must
// not loop until an invariant holds.
//
// If the outcome is in doubt, Transact returns that error. With Options.IdempotentWrites, Transact retries instead.
func (c *Client) Transact(ctx context.Context, f func(tx *Tx) error) error {
	if f == nil {
		return invalid(true, "f is nil, want a function")
	}
	ctx, cancel := context.WithTimeout(ctx, c.opts.Timeout)
	defer cancel()
	call := c.queues.contend(ctx, c.opts.Tenant)
	defer func() { call.leave() }()
	for {
		tx := &Tx{client: c, ctx: ctx, values: map[string][]byte{}, types: map[string]string{}}
		mixed, rejection := tx.run(f)
		switch {
		case mixed && call.await(ctx, tx.readKeys(call.rounds > 0)):
			continue
		case mixed:
			return call.giveUp(ctx)
		case tx.failure != nil:
			return tx.failure
		case rejection != nil:
			tx.request.Then = nil
		}
		if len(tx.request.Then) == 0 && len(tx.request.Compare) <= 1 {
			return rejection
		}
		// Calls that only read a key can all succeed together, and so take turns on that key only after two conflicts.
		keys := tx.readKeys(call.rounds > 0)
		if !call.mustQueue(keys) {
			var result TransactResult
			if err := call.commit(ctx, func() (err error) {
				result, err = c.Commit(ctx, tx.request)
				if errors.Is(err, ErrInvalidRequest) && tx.outdated() {
					return nil // The invalid step may stem from mixed reads, so the run counts as a conflict.
				}
				return err
			}); err != nil {
				return err
			} else if result.Matched {
				return rejection
			}
		}
		if !call.await(ctx, keys) {
			return call.giveUp(ctx)
		}
	}
}

// run calls f, and reports whether a panic or an invalid request may stem from reads at different moments.
// Any other panic continues with its own stack.
func (tx *Tx) run(f func(*Tx) error) (mixed bool, rejection error) {
	suspect := true
	defer func() {
		if mixed = suspect && tx.outdated(); mixed {
			_ = recover()
		}
	}()
	rejection = f(tx)
	suspect = errors.Is(asError(tx.failure), ErrInvalidRequest)
	return false, rejection
}

// outdated reports whether the run has read several keys of which one is known to have changed.
func (tx *Tx) outdated() bool {
	if len(tx.request.Compare) <= 1 {
		return false
	}
	result, err := tx.client.Commit(tx.ctx, TransactRequest{Compare: tx.request.Compare})
	return err == nil && !result.Matched
}

// readKeys returns the keys that the run has read: all of these keys, or only those that the run changes.
func (tx *Tx) readKeys(all bool) (keys []string) {
	for _, c := range tx.request.Compare {
		if all || slices.ContainsFunc(tx.request.Then, func(s Step) bool { return s.Key == c.message.Key }) {
			keys = append(keys, c.message.Key)
		}
	}
	return keys
}

// Tx is one run of the function of Client.Transact, on the keys of Options.Tenant. A Tx is not safe for
// concurrent use, and must not be used after the function has returned.
type Tx struct {
	client  *Client
	ctx     context.Context
	values  map[string][]byte // values holds what this attempt of the transaction has read or written. Nil is an absent key.
	types   map[string]string // types holds the type of each value that the transaction has read and not deleted.
	request TransactRequest
	failure *Error // failure is the error of a failed read or a rejected write.
}

// Get returns the value of a key, including the transaction's own changes. Get fails with
// ErrKeyNotFound if the key is absent. Any other error also ends the transaction.
func (tx *Tx) Get(key string) ([]byte, error) {
	value, known := tx.values[key]
	if !known {
		found, err := tx.client.Read(tx.ctx, ReadRequest{Key: key, Level: Quorum})
		failed, _ := errors.AsType[*Error](err)
		switch {
		case errors.Is(err, ErrKeyNotFound):
			tx.request.Compare = append(tx.request.Compare, IfAbsent(key))
		case failed != nil:
			tx.failure = new(*failed)
			tx.failure.Outcome = NotApplied
			return nil, tx.failure
		default:
			tx.request.Compare, value = append(tx.request.Compare, IfVersion(key, found.Version)), found.Value
			tx.types[key] = found.Type
		}
		tx.values[key] = value
	}
	if value == nil {
		return nil, errNotFound
	}
	return bytes.Clone(value), nil
}

// Put writes a value when the transaction commits. After a Get of the key, Put works like Client.Update: the expiry
// time is kept, and a collection makes Transact fail with ErrInvalidRequest. A key that the transaction has not used
// before is replaced as by Client.Put, and does not expire.
func (tx *Tx) Put(key string, value []byte) {
	_, known := tx.values[key]
	tx.write(Step{Key: key, Value: value, KeepTTL: known})
}

// PutTTL is like Put, but the value expires after ttl, which is rounded up to seconds. With 0, the value never expires.
func (tx *Tx) PutTTL(key string, value []byte, ttl time.Duration) {
	tx.write(Step{Key: key, Value: value, TTL: ttl})
}

func (tx *Tx) write(s Step) {
	if t := tx.types[s.Key]; t != "" && tx.failure == nil {
		tx.failure = notAString(s.Key, t)
	}
	s.Kind, s.Value = StepWrite, append([]byte{}, s.Value...)
	tx.values[s.Key], tx.request.Then = s.Value, append(tx.request.Then, s)
}

// Delete deletes a key when the transaction commits.
func (tx *Tx) Delete(key string) {
	tx.values[key], tx.types[key] = nil, ""
	tx.request.Then = append(tx.request.Then, Step{Kind: StepDelete, Key: key})
}

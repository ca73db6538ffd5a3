package txn

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
)

// declare adds the request's Reads and Writes to the transaction's keys.
func (t *transaction) declare() error {
	t.byName = make(map[string]*key, len(t.Writes)+len(t.Reads))
	for _, name := range t.Writes {
		if err := t.add(name, !t.LockLate); err != nil {
			return err
		}
	}
	for _, name := range t.Reads {
		if err := t.add(name, false); err != nil {
			return err
		}
	}
	if len(t.Writes) > 0 && t.IdempotencyKey != "" {
		t.receipt = &key{name: coord.ReceiptKey(t.IdempotencyKey), writable: !t.LockLate}
		t.keys = append(t.keys, t.receipt)
	}
	return nil
}

// add adds a client's key to the transaction, or makes a known key writable.
func (t *transaction) add(name string, writable bool) error {
	k := t.byName[name]
	switch {
	case k != nil:
	case name == "" || len(name) > keyname.MaxBytes: // A key that the TransactionFunc has computed was never validated.
		return fmt.Errorf("%w: a key has %d bytes, want 1 to %d", coord.ErrInvalidRequest, len(name), keyname.MaxBytes)
	case coord.IsInternalKey(name):
		return fmt.Errorf("%w: a key begins like those of leases and transactions", coord.ErrInvalidRequest)
	case len(t.byName) == coord.MaxTransactionKeys:
		return fmt.Errorf("%w: want at most %d keys", coord.ErrTransactionLimit, coord.MaxTransactionKeys)
	default:
		k = &key{name: name}
		t.keys, t.byName[name] = append(t.keys, k), k
	}
	if writable {
		t.makeWritable(k)
	}
	return nil
}

// makeWritable marks a key as one that the transaction may change, so that transaction.collect locks the key.
func (t *transaction) makeWritable(k *key) {
	if !k.writable {
		k.writable, k.collected, t.locks = true, false, true
	}
}

// discover adds a key that the transaction's function has read or changed, and enforces the limit of undeclared keys.
func (t *transaction) discover(name string, writable bool) error {
	if t.byName[name] == nil && (t.Expected == nil || !t.Expected(name)) {
		if t.undeclared++; t.undeclared > coord.MaxUndeclaredKeys {
			return fmt.Errorf("%w: want at most %d keys that it has not declared", coord.ErrTransactionLimit, coord.MaxUndeclaredKeys)
		}
	}
	return t.add(name, writable)
}

// at returns the state that was read for the key, as of the time now, by when the value may have expired.
func (k *key) at(now time.Time) coord.State {
	s := coord.State{Change: k.state.Change}
	if k.state.Exists && (k.state.Expires == 0 || now.UnixNano() < k.state.Expires) {
		s.Exists, s.Value, s.Type, s.Expires = true, k.state.Value, k.state.Type, k.state.Expires
	}
	return s
}

// decide runs the transaction's function on the keys, unless the response is already stored under the idempotency
// key. If the function needs further keys or locks, t.complete is false afterwards.
func (t *transaction) decide(now time.Time) (changes map[string]coord.Mutation, result coord.TransactionResult, err error) {
	if t.receipt != nil {
		if stored := t.receipt.at(now); stored.Exists {
			result, err = t.recall(stored.Value)
			return nil, result, err
		}
	}
	var rejected error
	changes, result.Response, err = t.Run(func(name string) (coord.State, bool) {
		if k := t.byName[name]; k != nil && k.collected {
			return k.at(now), true
		}
		rejected = cmp.Or(rejected, t.discover(name, false))
		return coord.State{}, false
	}, now)
	if rejected != nil || !t.complete() {
		return nil, result, rejected
	}
	if err != nil {
		return nil, result, err
	}
	changes = maps.Collect(maps.All(changes)) // The changes are copied, as the TransactionFunc may return nil or a shared map.
	size := 0
	for name, change := range changes {
		if change.Kind == coord.MutationNone {
			delete(changes, name)
		} else if err := t.discover(name, true); err != nil {
			return nil, result, err
		}
		// A key name that escaping has made longer than MaxKeyBytes counts towards the size limit with its excess.
		size += len(change.Value) + max(len(name)-coord.MaxKeyBytes, 0)
	}
	if size > coord.MaxChangedBytes {
		return nil, result, fmt.Errorf("%w: it stores %d bytes, want at most %d (%d MiB)", coord.ErrTransactionLimit, size, coord.MaxChangedBytes, coord.MaxChangedBytes>>20)
	}
	if t.receipt != nil {
		t.makeWritable(t.receipt)
		changes[t.receipt.name], err = t.remember(result.Response, now)
	}
	return changes, result, err
}

// adds reports whether changes store new data, which full disks reject. The response that is stored for an idempotency
// key (t.receipt) counts only if it exceeds what the changes remove by more than coord.ShortValueBytes.
func (t *transaction) adds(changes map[string]coord.Mutation) bool {
	growth := 0
	for _, k := range t.keys {
		if change, changed := changes[k.name]; changed {
			if k != t.receipt && change.Adds(&k.state) {
				return true
			}
			growth += len(change.Value) - len(k.state.Value)
		}
	}
	return growth > coord.ShortValueBytes
}

// A receipt makes a transaction with an idempotency key take effect at most once. The receipt is one more key of the
// transaction, and so is committed together with the changes. The receipt's value is the fingerprint of the request,
// followed by the response.

// remember returns the change that stores the response under the transaction's idempotency key.
func (t *transaction) remember(response any, now time.Time) (coord.Mutation, error) {
	encoded := t.Encode(response)
	if len(encoded) > coord.MaxReceiptBytes {
		return coord.Mutation{}, fmt.Errorf("%w: its response has %d bytes, want at most %d with an idempotency key", coord.ErrTransactionLimit, len(encoded), coord.MaxReceiptBytes)
	}
	value := append(bytes.Clone(t.Fingerprint[:]), encoded...)
	return coord.Mutation{Kind: coord.MutationSet, Value: value, Type: coord.ReceiptType, Expires: now.Add(t.m.options.IdempotencyTTL).UnixNano()}, nil
}

// recall decodes the response that an earlier request with the same idempotency key has stored.
func (t *transaction) recall(receipt []byte) (coord.TransactionResult, error) {
	encoded, same := bytes.CutPrefix(receipt, t.Fingerprint[:])
	if !same {
		return coord.TransactionResult{}, coord.ErrIdempotencyConflict
	}
	response, err := t.Decode(encoded)
	if err != nil {
		return coord.TransactionResult{}, fmt.Errorf("response in the receipt of a transaction: %w", err)
	}
	return coord.TransactionResult{Response: response, Duplicate: true}, nil
}

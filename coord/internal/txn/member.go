package txn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/receipt"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/coord/panics"
)

// member is one client's transaction. The member waits in a queue, and then runs in a batch.
//
// The client's goroutine only waits, and may leave at any time. The goroutine of the member's batch does the work.
type member struct {
	coord.TransactionRequest

	// These fields stay the same once the member is in a queue.
	meter   coord.Meter
	began   time.Time
	margin  time.Duration // margin is how long before the deadline a delayed member gives up.
	receipt string        // receipt is the internal key that stores the response, or empty without an idempotency key.
	marker  string        // marker is the internal key for the request's Marker, or empty.
	refusal error         // refusal is why the member may not change keys, or nil.
	// undone are the periods of the tenant.
	undone *coord.UndonePeriods
	// clientDeadline is set if the deadline is the client's, and clear if it is the coordinator's write timeout.
	clientDeadline bool

	// These fields belong to the queue or the batch that has the member.
	since    coord.Since
	obstacle coord.CommitPath // obstacle is why the request needs locks, or coord.PathOneRound.
	lane     lane
	needs    needs
	guards   []string // guards are those of the last coord.Prerequisite.

	keys       keySet // keys has the keys to read, and tells which of them to lock.
	inRanges   keySet // inRanges has the keys that the member has only because a run has found them in a range.
	undeclared int    // undeclared counts towards coord.MaxUndeclaredKeys.
	size       int    // size is the total size of the values that were collected for the member.
	batchLimit int    // batchLimit is the largest number of members that the member's next batch may have.
	slow       bool   // slow is set if the last run of the function took longer than maxDecideTime.
	postponed  bool   // postponed is set once a batch has gone on without the member.

	busyKey atomic.Pointer[string] // busyKey is the last argument of noteBusy, or nil.

	// mutex guards the fields below, and is held while a function of the request runs. It is a channel, because
	// virtual time (testing/synctest) stands still while a goroutine waits for a sync.Mutex.
	mutex      chan struct{}
	delayed    bool             // delayed is set once other requests have delayed the member.
	committing bool             // committing is set while a commit with the member's changes may take effect.
	admitted   bool             // admitted is set once a batch has had the member.
	path       coord.CommitPath // path is the way that an admitted member has taken last.
	onEnd      func()           // onEnd tells the member's batch that the member has ended, and may be nil.
	done       chan struct{}    // done is closed when the member has ended, with result and err.
	result     coord.TransactionResult
	err        error
	memory     memory
}

// keySet maps keys to whether the keys are written. Most sets stay empty, and then nil.
type keySet map[string]bool

// put sets a key's entry, also in a nil set.
func (s *keySet) put(name string, written bool) {
	if *s == nil {
		*s = keySet{}
	}
	(*s)[name] = written
}

var (
	errTooLate = fmt.Errorf("%w: too little time was left for the commit", coord.ErrDeadlineExceeded)
	errSilent  = fmt.Errorf("%w: the replicas of the transaction did not respond within the write timeout",
		coord.ErrNoQuorum)
	errCommitInDoubt = errors.New("commit")
	errInternalKey   = fmt.Errorf("%w: a key begins like those of leases and transactions", coord.ErrInvalidRequest)
)

// declare adds the request's Reads, Writes and Leases, and its receipt, to the member's keys.
func (tx *member) declare() error {
	tx.keys = make(keySet, len(tx.Writes)+len(tx.Reads)+1)
	for _, name := range tx.Writes {
		// With LockLate, a key is only read until a run of the function changes it.
		if err := tx.add(name, !tx.LockLate); err != nil {
			return err
		}
	}
	for _, name := range tx.Reads {
		if err := tx.add(name, false); err != nil {
			return err
		}
	}
	for _, name := range tx.Leases {
		tx.keys[coord.LeaseKey(name)] = false
	}
	return tx.declareReceipt()
}

// declareReceipt adds the key that stores the response for the request's idempotency key, if there is one.
func (tx *member) declareReceipt() error {
	if strings.HasPrefix(tx.IdempotencyKey, coord.RequestPrefix) {
		return fmt.Errorf("%w: the idempotency key begins with %q, which is reserved",
			coord.ErrInvalidRequest, coord.RequestPrefix)
	}
	if !tx.MayWrite() || tx.IdempotencyKey == "" {
		return nil // A request that only reads is safe to repeat, so its idempotency key is ignored.
	}

	if tx.Stamp != 0 {
		tx.receipt = receipt.Key(&coord.IdempotentRequest{IdempotencyKey: tx.IdempotencyKey, Stamp: tx.Stamp})
		tx.keys[tx.receipt] = true // Only a lock has a ballot, which shows that the receipt was not dropped.
		return nil
	}
	tx.receipt = cmp.Or(tx.Record.Key, coord.ReceiptKey(tx.IdempotencyKey))
	tx.keys[tx.receipt] = !tx.LockLate
	if tx.Marker != "" {
		tx.marker = coord.ReceiptKey(tx.Marker)
		tx.keys[tx.marker] = !tx.LockLate
	}
	return nil
}

// remembersIn reports whether a key is the member's receipt or its marker.
func (tx *member) remembersIn(name string) bool {
	return name != "" && (name == tx.receipt || name == tx.marker)
}

// declareGuards replaces the guards among the member's keys.
func (tx *member) declareGuards(guards []string) {
	for _, name := range tx.guards {
		delete(tx.keys, name)
	}
	tx.guards = slices.Compact(slices.Sorted(slices.Values(guards)))
	for _, name := range tx.guards {
		tx.keys[name] = true
	}
	others := slices.DeleteFunc(slices.Clone(tx.Writes), coord.IsGuardKey)
	tx.Writes = append(others, tx.guards...) // The queue orders members by Writes.
}

// setBatchLimit limits the size of the member's next batch.
func (tx *member) setBatchLimit(limit int) {
	tx.batchLimit = limit
	if len(tx.Ranges) > 0 {
		tx.batchLimit = 1 // A scan would not show the changes of other members.
	}
}

// add adds a client's key to the member, or makes a known key writable.
func (tx *member) add(name string, writable bool) error {
	if coord.IsInternalKey(name) {
		return errInternalKey
	}
	if wasWritable, known := tx.keys[name]; known {
		tx.keys[name] = wasWritable || writable
		return nil
	}

	// A key that the TransactionFunc has computed was never validated.
	if name == "" || len(name) > keyname.MaxBytes {
		return fmt.Errorf("%w: a key has %d bytes, want 1 to %d", coord.ErrInvalidRequest, len(name), keyname.MaxBytes)
	}

	count := len(tx.keys) - len(tx.guards) // The guards, the receipt and the marker are no keys of the client.
	if tx.receipt != "" {
		count--
	}
	if tx.marker != "" {
		count--
	}
	if count >= coord.MaxTransactionKeys {
		return fmt.Errorf("%w: want at most %d keys", coord.ErrTransactionLimit, coord.MaxTransactionKeys)
	}

	tx.keys[name] = writable
	return nil
}

// foreseen reports whether the request has declared a key, or expects the key.
func (tx *member) foreseen(name string) bool {
	_, known := tx.keys[name]
	return known || (tx.Expected != nil && tx.Expected(name))
}

// discover adds the keys that a run of the member's function has missed, and enforces the limit of undeclared keys.
// first is set if the run has seen no changes of other members.
func (tx *member) discover(missing keySet, first bool) error {
	for name, writable := range missing {
		if err := tx.discoverKey(name, writable, first); err != nil {
			return err
		}
	}
	return nil
}

// discoverKey adds one key that a run has missed. first is set if the run has seen no changes of other members.
func (tx *member) discoverKey(name string, writable, first bool) error {
	locksReceipt := tx.remembersIn(name) && writable
	if locksReceipt {
		tx.keys[name] = true // add would reject this internal key.
		return nil
	}

	if !tx.foreseen(name) {
		// The request has declared the range that it deletes, so the keys in that range do not count as undeclared.
		if tx.deletes(name) {
			tx.inRanges.put(name, true)
			return tx.add(name, true)
		}

		// The name may depend on the changes of earlier members, and differ in the next run. Such names would use up
		// the limit, so the member gets only one of them.
		if !first && tx.undeclared > 0 {
			return nil
		}
		tx.undeclared++
		if tx.undeclared > coord.MaxUndeclaredKeys {
			return fmt.Errorf("%w: want at most %d keys that it has not declared",
				coord.ErrTransactionLimit, coord.MaxUndeclaredKeys)
		}
	}
	if err := tx.add(name, writable); err != nil {
		return err
	}

	// The queue orders members by Reads and Writes. Their arrays belong to the caller, so append must copy them.
	if writable {
		tx.Writes = append(slices.Clip(tx.Writes), name)
	} else {
		tx.Reads = append(slices.Clip(tx.Reads), name)
	}
	return nil
}

// await waits on the client's goroutine until the member has ended, or returns what the member lacks. A member that
// others have delayed gives up a little before the deadline, so that the client learns that nothing was applied.
func (tx *member) await(ctx context.Context) coord.Prerequisite {
	early := time.NewTimer(time.Until(tx.Deadline) - tx.margin)
	defer early.Stop()

	select {
	case <-tx.done:
		return nil
	case lacking := <-tx.needs.asked:
		return lacking
	case <-early.C:
		tx.do(func() error { return tx.checkTimeLeft(0) })
	case <-ctx.Done():
	}

	// Few members get this far, so only these pay for a second timer.
	ctx, cancel := context.WithDeadline(ctx, tx.Deadline)
	defer cancel()
	select {
	case <-tx.done:
	case lacking := <-tx.needs.asked:
		return lacking
	case <-ctx.Done():
		tx.do(func() error { return tx.abandonError(ctx) })
	}
	return nil
}

// abandonError returns the error of a member whose context has ended. The caller holds tx.mutex.
func (tx *member) abandonError(ctx context.Context) error {
	err := cluster.AbandonError(ctx)
	expired := errors.Is(ctx.Err(), context.DeadlineExceeded)
	if expired {
		err = tx.timedOut(err)
	}

	switch {
	case tx.committing: // The batch's commit goes on without the client.
		return fmt.Errorf("%w: %w", errCommitInDoubt, err)
	case tx.delayed && expired:
		return tx.errDelayed()
	default:
		return err
	}
}

// checkTimeLeft fails unless the member is committing or has more time left than need. The caller holds tx.mutex.
func (tx *member) checkTimeLeft(need time.Duration) error {
	left := time.Until(tx.Deadline)
	switch {
	case tx.committing:
		return nil // It is too late to give up without effect.
	case tx.delayed && left <= max(need, tx.margin):
		return tx.errDelayed()
	case need > 0 && left <= need:
		return tx.timedOut(errTooLate)
	default:
		return nil
	}
}

// noteBusy remembers one of the member's keys that another request holds or awaits. The client may read such a key,
// because its transaction does. Any goroutine may call noteBusy.
func (tx *member) noteBusy(name string) {
	if !coord.IsInternalKey(name) {
		tx.busyKey.Store(&name)
	}
}

// busy names what the member has last waited for.
func (tx *member) busy() string {
	if name := tx.busyKey.Load(); name != nil {
		return fmt.Sprintf("the key %q", *name)
	}
	return "the keys"
}

// errDelayed returns the error of a member that other requests have delayed for too long.
func (tx *member) errDelayed() error {
	return fmt.Errorf("%w: other requests have held %s of the transaction until its deadline",
		coord.ErrContention, tx.busy())
}

// timedOut returns the error that the client gets instead of err. Only the client's own deadline is reported as
// coord.ErrDeadlineExceeded. After the write timeout, the client still has time, and may try another coordinator.
func (tx *member) timedOut(err error) error {
	if tx.clientDeadline || !errors.Is(err, coord.ErrDeadlineExceeded) || errors.Is(err, coord.ErrNoQuorum) {
		return err
	}
	if errors.Is(err, errCommitInDoubt) {
		return fmt.Errorf("%w: %w", errCommitInDoubt, errSilent)
	}
	return errSilent
}

// do calls work under tx.mutex, unless the member has ended, and reports whether the member goes on. An error or a
// panic of work ends the member, and no other member.
func (tx *member) do(work func() error) (alive bool) {
	tx.mutex <- struct{}{}
	defer func() { <-tx.mutex }()
	if tx.ended() {
		return false
	}

	defer panics.Handle(func(fault error) { tx.end(coord.TransactionResult{}, fault) })
	if err := work(); err != nil {
		tx.end(coord.TransactionResult{}, err)
	}
	return !tx.ended()
}

// fail ends the member with an error of its batch, unless the member has ended.
func (tx *member) fail(err error) { tx.do(func() error { return tx.timedOut(err) }) }

// succeed ends the member with a result, unless the member has ended.
func (tx *member) succeed(result coord.TransactionResult) {
	tx.do(func() error {
		tx.end(result, nil)
		return nil
	})
}

// end wakes the client's goroutine. The caller holds tx.mutex.
func (tx *member) end(result coord.TransactionResult, err error) {
	tx.memory.Release()
	tx.result = result
	tx.err = err
	close(tx.done)
	if tx.onEnd != nil {
		tx.onEnd()
	}
}

func (tx *member) ended() bool {
	select {
	case <-tx.done:
		return true
	default:
		return false
	}
}

// markDelayed notes that other requests have delayed the member, and that no commit of the member is in flight.
// A member that is close to its deadline ends.
func (tx *member) markDelayed() {
	tx.do(func() error {
		tx.delayed = true
		tx.committing = false
		return tx.checkTimeLeft(0)
	})
}

// unmarkCommitting notes that the commit with the member's changes has had no effect, through nobody else's fault.
func (tx *member) unmarkCommitting() {
	tx.do(func() error {
		tx.committing = false
		return tx.checkTimeLeft(0)
	})
}

// grow adds to the size of the member's collected values, and ends a member that exceeds a limit.
func (tx *member) grow(bytes int) {
	tx.size += bytes
	tx.do(func() error {
		if tx.size > coord.MaxCollectedBytes {
			return errLargeValues
		}
		return tx.hold(&tx.memory.collected, tx.size)
	})
}

// trace records a phase that has just ended, if the request is traced.
func (tx *member) trace(name string, began time.Time, err error) {
	if tx.Trace != nil {
		tx.do(func() error {
			tx.record(name, began, err)
			return nil
		})
	}
}

// record is trace for a caller that holds tx.mutex.
func (tx *member) record(name string, began time.Time, err error) {
	if tx.Trace != nil {
		tx.Trace.Record(coord.TraceStep{
			At: began.Sub(tx.began), Kind: coord.TraceTransaction, What: name, Took: time.Since(began), Err: err,
		})
	}
}

package txn

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/receipt"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/coord/panics"
)

// member is one client's transaction. The member waits in a queue, and then runs in a group.
//
// The client's goroutine only waits, and may leave at any time. The goroutine of the member's group does the work.
type member struct {
	coord.TransactionRequest
	began  time.Time
	since  coord.Since
	margin time.Duration // margin is how long before the deadline a delayed member gives up.
	// hurried is set if the deadline is the client's, and clear if the deadline is the coordinator's write timeout.
	hurried bool

	// The following fields belong to the queue or the group that has the member.
	keys       keySet // keys has the keys to read, and tells which of them to lock.
	inRanges   keySet // inRanges has the keys that the member has only because a run has found them in a range.
	undeclared int
	receipt    string // receipt is the internal key that stores the response, or empty without an idempotency key.
	size       int    // size is the total size of the values that were collected for the member.
	room       int    // room limits the members of a group that this member leads.
	slow       bool   // slow is set if the last run of the function took longer than maxDecideTime.
	deferred   bool   // deferred is set once a group has gone on without the member.

	// turn is a lock that guards the fields below, and is held while a function of the request runs. The lock is a
	// channel, because virtual time (testing/synctest) stands still while a goroutine waits for a mutex.
	turn       chan struct{}
	heldUp     bool   // heldUp is set once other requests have delayed the member.
	committing bool   // committing is set while a commit with the member's changes may take effect.
	left       func() // left tells the member's group that the member has ended, and may be nil.
	done       chan struct{}
	result     coord.TransactionResult
	err        error
}

// keySet maps keys to whether the keys are written.
type keySet map[string]bool

var (
	errHeldUp = fmt.Errorf("%w: other requests have held the keys of the transaction until its deadline",
		coord.ErrContention)
	errTooLate = fmt.Errorf("%w: too little time was left for the commit", coord.ErrDeadlineExceeded)
	errSilent  = fmt.Errorf("%w: the replicas of the transaction did not respond within the write timeout",
		coord.ErrNoQuorum)
	errCommitInDoubt = errors.New("commit")
)

// declare adds the request's Reads, Writes and Leases to the member's keys.
func (r *member) declare() error {
	r.keys = make(keySet, len(r.Writes)+len(r.Reads)+1)
	for _, name := range r.Writes {
		if err := r.add(name, !r.LockLate); err != nil {
			return err
		}
	}
	for _, name := range r.Reads {
		if err := r.add(name, false); err != nil {
			return err
		}
	}
	for _, name := range r.Leases {
		r.keys[coord.LeaseKey(name)] = false
	}
	if len(r.Ranges) > 0 {
		r.inRanges = keySet{}
	}
	if strings.HasPrefix(r.IdempotencyKey, coord.RequestMark) {
		return fmt.Errorf("%w: the idempotency key begins with %q, which is reserved",
			coord.ErrInvalidRequest, coord.RequestMark)
	}
	switch {
	case !r.MayWrite() || r.IdempotencyKey == "":
	case r.Stamp != 0:
		r.receipt = receipt.Key(&coord.IdempotentRequest{IdempotencyKey: r.IdempotencyKey, Stamp: r.Stamp})
		r.keys[r.receipt] = true // Only a lock has a ballot, which shows that the receipt was not dropped.
	default:
		r.receipt = coord.ReceiptKey(r.IdempotencyKey)
		r.keys[r.receipt] = !r.LockLate
	}
	return nil
}

// setRoom limits the size of the member's next group. A member with a range runs alone, because a scan does not show
// the changes of other members.
func (r *member) setRoom(room int) {
	r.room = room
	if len(r.Ranges) > 0 {
		r.room = 1
	}
}

// add adds a client's key to the member, or makes a known key writable.
func (r *member) add(name string, writable bool) error {
	was, known := r.keys[name]
	switch {
	case coord.IsInternalKey(name):
		return fmt.Errorf("%w: a key begins like those of leases and transactions", coord.ErrInvalidRequest)
	case known:
	case name == "" || len(name) > keyname.MaxBytes: // A key that the TransactionFunc has computed was never validated.
		return fmt.Errorf("%w: a key has %d bytes, want 1 to %d", coord.ErrInvalidRequest, len(name), keyname.MaxBytes)
	case len(r.keys)-min(len(r.receipt), 1) >= coord.MaxTransactionKeys:
		return fmt.Errorf("%w: want at most %d keys", coord.ErrTransactionLimit, coord.MaxTransactionKeys)
	}
	r.keys[name] = was || writable
	return nil
}

// foreseen reports whether the request has declared a key, or expects the key.
func (r *member) foreseen(name string) bool {
	_, known := r.keys[name]
	return known || r.Expected != nil && r.Expected(name)
}

// discover adds keys that the member's function has read or changed, and enforces the limit of undeclared keys.
// A member that is not the first of a decision gets only one key that was not foreseen: such keys may depend on
// the changes of earlier members, and then differ in the next run.
func (r *member) discover(found keySet, first bool) error {
	for name, writable := range found {
		if r.receipt != "" && name == r.receipt && writable {
			r.keys[name] = true
			continue
		}
		if !r.foreseen(name) && r.deletes(name) {
			r.inRanges[name] = true
			if err := r.add(name, true); err != nil {
				return err
			}
			continue
		}
		if !r.foreseen(name) {
			if !first && r.undeclared > 0 {
				continue
			}
			if r.undeclared++; r.undeclared > coord.MaxUndeclaredKeys {
				return fmt.Errorf("%w: want at most %d keys that it has not declared",
					coord.ErrTransactionLimit, coord.MaxUndeclaredKeys)
			}
		}
		if err := r.add(name, writable); err != nil {
			return err
		}
		if writable { // The queue orders members by Reads and Writes, whose arrays belong to the caller.
			r.Writes = append(slices.Clip(r.Writes), name)
		} else {
			r.Reads = append(slices.Clip(r.Reads), name)
		}
	}
	return nil
}

// await waits on the client's goroutine until the member has ended. A member that others have delayed gives up a little
// before the deadline, so that the client learns that the transaction has had no effect.
func (r *member) await(ctx context.Context) {
	early := time.NewTimer(time.Until(r.Deadline) - r.margin)
	defer early.Stop()
	for !r.ended() {
		select {
		case <-r.done:
		case <-early.C:
			r.do(func() error { return r.inTime(0) })
		case <-ctx.Done():
			r.do(func() error {
				err, expired := cluster.AbandonError(ctx), errors.Is(ctx.Err(), context.DeadlineExceeded)
				if expired {
					err = r.timedOut(err)
				}
				switch {
				case r.committing:
					return fmt.Errorf("%w: %w", errCommitInDoubt, err)
				case r.heldUp && expired:
					return errHeldUp
				default:
					return err
				}
			})
		}
	}
}

// inTime fails unless the member is committing or has more time left than need. The caller holds r.turn.
func (r *member) inTime(need time.Duration) error {
	switch left := time.Until(r.Deadline); {
	case r.committing:
	case r.heldUp && left <= max(need, r.margin):
		return errHeldUp
	case left <= need && need > 0:
		return r.timedOut(errTooLate)
	}
	return nil
}

// timedOut returns the error that the client gets instead of err. Only the client's own deadline is reported as
// coord.ErrDeadlineExceeded. After the write timeout, the client still has time, and may try another coordinator.
func (r *member) timedOut(err error) error {
	if r.hurried || !errors.Is(err, coord.ErrDeadlineExceeded) || errors.Is(err, coord.ErrNoQuorum) {
		return err
	}
	if errors.Is(err, errCommitInDoubt) {
		return fmt.Errorf("%w: %w", errCommitInDoubt, errSilent)
	}
	return errSilent
}

// do calls work under r.turn, unless the member has ended, and reports whether the member goes on. An error or a panic
// of work ends the member, and no other member.
func (r *member) do(work func() error) (alive bool) {
	r.turn <- struct{}{}
	defer func() { <-r.turn }()
	if r.ended() {
		return false
	}
	defer panics.Handle(func(fault error) { r.end(coord.TransactionResult{}, fault) })
	if err := work(); err != nil {
		r.end(coord.TransactionResult{}, err)
	}
	return !r.ended()
}

// fail ends the member with an error of its group, unless the member has ended.
func (r *member) fail(err error) { r.do(func() error { return r.timedOut(err) }) }

// succeed ends the member with a result, unless the member has ended.
func (r *member) succeed(result coord.TransactionResult) {
	r.do(func() error {
		r.end(result, nil)
		return nil
	})
}

// end wakes the client's goroutine. The caller holds r.turn.
func (r *member) end(result coord.TransactionResult, err error) {
	r.result, r.err = result, err
	close(r.done)
	if r.left != nil {
		r.left()
	}
}

func (r *member) ended() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// holdUp notes that other requests have delayed the member, and that no commit of the member is in flight.
func (r *member) holdUp() {
	r.do(func() error {
		r.heldUp, r.committing = true, false
		return r.inTime(0)
	})
}

// grow adds to the size of the member's collected values, and ends a member that exceeds a limit.
func (r *member) grow(bytes int) {
	r.size += bytes
	r.do(func() error {
		if r.size > coord.MaxCollectedBytes {
			return errLargeValues
		}
		if r.Collected != nil {
			return r.Collected(r.size)
		}
		return nil
	})
}

// trace records a phase that has just ended, if the request is traced.
func (r *member) trace(name string, began time.Time, err error) {
	if r.Trace != nil {
		r.do(func() error {
			r.Trace.Record(coord.TraceStep{
				At: began.Sub(r.began), Kind: coord.TraceTransaction, What: name, Took: time.Since(began), Err: err,
			})
			return nil
		})
	}
}

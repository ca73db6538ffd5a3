package kv

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/panics"
)

// preparedStore is a result of Records.Prepare whose usual steps never block. It serves one attempt of a plain write.
type preparedStore interface {
	// StartAssignVersion is coord.Idempotency.AssignVersion, but returns at once. done must not block.
	StartAssignVersion(
		fp coord.Fingerprint, version coord.Head, deadline time.Time, done func(coord.IdempotencyRecord, error))
	// SkipsComplete reports whether coord.Idempotency.Complete would do nothing.
	SkipsComplete(version coord.Head, level coord.Level) bool
}

// copiedStore is a result of Records.Reserve whose records no backup can read.
type copiedStore interface {
	// CopyToNodes stores an assigned record on the storage nodes, and returns the record that the attempt must follow.
	CopyToNodes(context.Context, coord.IdempotentRequest, coord.IdempotencyRecord) (coord.IdempotencyRecord, error)
}

// startStoreStep starts one call on the operation's idempotency record, and returns at once. Only a call that may block
// gets a goroutine. The caller holds no lock, and has added a reference for the call, which endStoreStep drops.
func (o *operation) startStoreStep(step protocol.StoreStep, store coord.Idempotency) {
	// The arguments are fixed until the call ends, so mu is not needed.
	args := o.machine.(protocol.Recorder).RecordArguments()
	prepared, isPrepared := store.(preparedStore)

	switch {
	case step == protocol.StepReserve && args.Blind:
		o.prepareRecord(&args)
	case step == protocol.StepAssignVersion && isPrepared:
		o.startAssignment(prepared, &args)
	case step == protocol.StepComplete && isPrepared && prepared.SkipsComplete(args.Version, args.Level):
		o.endStoreStep(step, nil, coord.IdempotencyRecord{}, nil)
	default:
		o.x.workers.Go(func() { o.runStoreStep(step, store) })
	}
}

// prepareRecord takes the place of a blind attempt's reservation, if the store that decides the request needs none.
func (o *operation) prepareRecord(args *protocol.RecordArguments) {
	var store coord.Idempotency
	fault := panics.Try(func() { store = o.x.options.Records.Prepare(o.record, args.Attempt) })

	switch {
	case fault != nil:
		o.failStoreStep(fault)
	case store == nil:
		o.x.workers.Go(func() { o.runStoreStep(protocol.StepReserve, nil) })
	default:
		reserved := coord.IdempotencyRecord{
			State: coord.RecordReserved, Fingerprint: args.Fingerprint, Attempt: args.Attempt,
		}
		o.endStoreStep(protocol.StepReserve, store, reserved, nil)
	}
}

// startAssignment starts to store the write's version in its record. The goroutine that finishes the assignment
// continues the write.
func (o *operation) startAssignment(store preparedStore, args *protocol.RecordArguments) {
	// Only a panic before the assignment has begun arrives here, so nothing else will end the step.
	defer panics.Handle(o.failStoreStep)
	done := func(record coord.IdempotencyRecord, err error) {
		o.endStoreStep(protocol.StepAssignVersion, nil, record, err)
	}
	store.StartAssignVersion(args.Fingerprint, args.Version, o.deadlineTime, done)
}

// runStoreStep makes a call on the operation's idempotency record, and waits for its result.
func (o *operation) runStoreStep(step protocol.StoreStep, store coord.Idempotency) {
	args := o.machine.(protocol.Recorder).RecordArguments()
	ctx, cancel := context.WithDeadline(context.Background(), o.deadlineTime)
	defer cancel()

	var record coord.IdempotencyRecord
	var err error
	fault := panics.Try(func() {
		switch step {
		case protocol.StepReserve:
			record, store, err = o.reserveRecord(ctx, &args)
		case protocol.StepAssignVersion:
			record, err = store.AssignVersion(
				ctx, o.record, args.Fingerprint, args.Attempt, args.Version, args.Response)
		case protocol.StepComplete:
			err = store.Complete(ctx, o.record, args.Version, args.Level)
		case protocol.StepRelease:
			err = store.Release(ctx, o.record, args.Attempt)
		case protocol.StepRetract:
			err = store.Retract(ctx, o.record, args.Attempt, args.Version)
		}
		if copied, ok := store.(copiedStore); ok && err == nil && record.State == coord.RecordAssigned {
			record, err = o.copyRecord(ctx, copied, record, args.Level)
		}
	})
	if fault != nil {
		o.failStoreStep(fault)
		return
	}
	o.endStoreStep(step, store, record, err)
}

// copyRecord must precede the sending of a record's version. Otherwise a backup could have the write without its
// record, and a retry after the restore would apply it again.
func (o *operation) copyRecord(
	ctx context.Context, store copiedStore, record coord.IdempotencyRecord, level coord.Level,
) (coord.IdempotencyRecord, error) {
	if level != coord.One {
		return store.CopyToNodes(ctx, o.record, record)
	}
	// The caller has chosen to write without a quorum, which the copy needs.
	ctx, cancel := context.WithTimeout(ctx, protocol.RequestStragglerWait)
	defer cancel()
	if decided, err := store.CopyToNodes(ctx, o.record, record); err == nil {
		return decided, nil
	}
	return record, nil
}

// failStoreStep ends a call of the store that has panicked, which fails this request and not the process.
func (o *operation) failStoreStep(fault error) {
	o.mu.Lock()
	o.fail(fault)
	o.leave()
}

// endStoreStep passes the result of a call on the idempotency record to the state machine. After a reservation, store
// is the store that has the record.
func (o *operation) endStoreStep(
	step protocol.StoreStep, store coord.Idempotency, record coord.IdempotencyRecord, err error,
) {
	o.mu.Lock()
	if step == protocol.StepReserve && store != nil {
		// The cluster may change its store at any time, but the further steps must go where the record is.
		o.recordStore = store
	}
	if err == nil && o.wasUndone(&record) {
		err = coord.Failed(coord.NotApplied, coord.ErrUndone)
	}
	if o.trace != nil {
		o.traceStored(step, err)
	}

	switch step {
	case protocol.StepReserve, protocol.StepAssignVersion, protocol.StepRetract:
		machine := o.machine.(protocol.Recorder)
		o.step(func() { machine.Recorded(step, record, err, o.x.cluster.Clock.Now(), &o.fx) })
	default:
		// A failure to complete or release an idempotency record is only reported: at worst, a retry does more work.
		o.x.cluster.Report(context.Background(), "update an idempotency record", err)
	}
	o.leave()
}

// wasUndone reports whether a record is that of an earlier attempt, whose write an undo may have taken back. Its
// response would acknowledge a write that is gone.
func (o *operation) wasUndone(record *coord.IdempotencyRecord) bool {
	earlier := record.State >= coord.RecordAssigned && record.Attempt != o.attempt
	return earlier && o.undone.Covers(time.Unix(0, record.Version.Timestamp), o.x.cluster.Clock.Wall())
}

// reserveRecord reserves or finds the operation's idempotency record, and also returns the store that has it.
func (o *operation) reserveRecord(
	ctx context.Context, args *protocol.RecordArguments,
) (record coord.IdempotencyRecord, store coord.Idempotency, err error) {
	err = o.reserveOrYield(func() (err error) {
		// A panic passes reserveOrYield as an error, because that must stop its timer before the operation ends.
		defer panics.Catch(&err)
		records := o.x.options.Records
		record, store, err = records.Reserve(ctx, o.record, args.Fingerprint, args.Attempt, o.reservationTime())
		return err
	})
	panics.Resume(err)
	return record, store, err
}

// minReservation is the shortest time for which the reservation of an idempotency record blocks other attempts,
// if the reservation's owner dies.
const minReservation = 700 * time.Millisecond

// reservationTime returns for how long the operation reserves its idempotency record. The time grows with the age of
// the operation, so that an operation whose reservation has run out gets enough time with the next reservation.
func (o *operation) reservationTime() time.Duration {
	return minReservation + time.Duration(o.x.cluster.Clock.Now()-o.started)
}

// reserveWait is how long an update that is reserving its idempotency record may block other updates of the same key.
const reserveWait = 100 * time.Millisecond

// reserveOrYield runs the reservation of an idempotency record. If the reservation is slow, an update lets the other
// updates in the key's queue go first, which may not need the idempotency store. The update has no proposal in flight
// during a reservation, and has the turn again before reserveOrYield returns nil.
func (o *operation) reserveOrYield(reserve func() error) error {
	if o.kind != opUpdate {
		return reserve() // Only updates queue for their key.
	}

	x := o.x
	wait := reserveWait
	if x.reservesSlowly.Load() {
		wait = 0 // The idempotency store is slow, so other updates of the key go first at once.
	}
	yielded := make(chan *protocol.UpdateRequest, 1)
	timer := time.AfterFunc(wait, func() {
		x.reservesSlowly.Store(true)
		yielded <- o.passTurn()
	})

	began := time.Now()
	err := reserve()
	keptTurn := timer.Stop()
	if keptTurn {
		return err
	}

	// The timer has given the turn away. An update that has no reservation, or has ended, does not need it back.
	request := <-yielded
	if err != nil || request == nil {
		return err
	}
	x.reservesSlowly.Store(time.Since(began) >= reserveWait) // A quick reservation shows that the store has recovered.
	return o.awaitTurn(&protocol.UpdateRequest{Request: request.Request, Turn: make(chan struct{})})
}

// passTurn lets the next queued update of the key run, and returns this update's entry in the key's Queue. The result
// is nil if this update has ended.
func (o *operation) passTurn() *protocol.UpdateRequest {
	o.mu.Lock()
	queued := o.turn
	o.turn = nil
	o.mu.Unlock()
	if queued != nil {
		o.x.nextBatch(queued)
	}
	return queued
}

// awaitTurn waits until the updates queued earlier for the key have ended. Each of them has a deadline.
func (o *operation) awaitTurn(place *protocol.UpdateRequest) error {
	first, err := o.x.queue.Join(place)
	if err != nil {
		return err
	}
	if !first {
		<-place.Turn
	}

	o.mu.Lock()
	o.turn = place
	ended := o.responded()
	o.mu.Unlock()
	if ended {
		// The update has ended during the wait, so leaveUpdate may have found no turn to pass on.
		o.passTurn()
	}
	return nil
}

// newAttempt names the operation's idempotency record, and returns a random id for this attempt. Without an
// idempotency key, the id is zero.
func (o *operation) newAttempt(idempotencyKey string, stamp coord.Stamp) coord.AttemptID {
	if idempotencyKey == "" {
		return coord.AttemptID{}
	}
	o.record = coord.IdempotentRequest{
		Tenant: o.route.keyspace, Key: o.key, IdempotencyKey: idempotencyKey, Stamp: stamp,
	}
	rand.Read(o.attempt[:])
	return o.attempt
}

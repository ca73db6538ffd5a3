package kv

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/panics"
)

// store makes one call on the operation's idempotency record, and passes the result to the state machine.
func (o *operation) store(step protocol.StoreStep, records coord.Idempotency) {
	machine := o.machine.(protocol.Recorder)
	a := machine.RecordArguments()
	ctx, cancel := context.WithDeadline(context.Background(), o.expires)
	defer cancel()
	var record coord.IdempotencyRecord
	var err error
	fault := panics.Try(func() {
		switch step {
		case protocol.StepReserve:
			err = o.standAside(func() (err error) {
				defer panics.Catch(&err) // standAside must stop its timer before the operation ends.
				record, records, err = o.x.options.Reserve(ctx, o.record, a.Fingerprint,
					a.Attempt, o.reservationTime(), a.Blind)
				return err
			})
			panics.Resume(err)
		case protocol.StepAssignVersion:
			record, err = records.AssignVersion(ctx, o.record, a.Fingerprint, a.Attempt, a.Version, a.Response)
		case protocol.StepComplete:
			err = records.Complete(ctx, o.record, a.Version, a.Level)
		case protocol.StepRelease:
			err = records.Release(ctx, o.record, a.Attempt)
		case protocol.StepRetract:
			err = records.Retract(ctx, o.record, a.Attempt, a.Version)
		}
	})
	o.mu.Lock()
	if fault != nil {
		o.fail(fault)
		o.leave()
		return
	}
	if step == protocol.StepReserve && records != nil {
		o.records = records
	}
	if o.trace != nil {
		o.traceStored(step, err)
	}
	switch step {
	case protocol.StepReserve, protocol.StepAssignVersion, protocol.StepRetract:
		o.step(func() { machine.Recorded(step, record, err, o.x.cluster.Clock.Now(), &o.fx) })
	default:
		// A failure to complete or release an idempotency record is only reported: at worst, a retry does more work.
		o.x.cluster.Report(context.Background(), "update an idempotency record", err)
	}
	o.leave()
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

// standAside runs the reservation of an idempotency record. If the reservation is slow, an update lets the other
// updates in the key's queue go first, which may not need the idempotency store. The update has no proposal in flight
// during a reservation, and has the turn again before standAside returns nil.
func (o *operation) standAside(reserve func() error) error {
	if o.kind != opUpdate {
		return reserve()
	}
	x, wait := o.x, reserveWait
	if x.reservesSlowly.Load() {
		wait = 0 // The idempotency store is slow, so other updates of the key go first at once.
	}
	left := make(chan *protocol.UpdateRequest, 1)
	timer := time.AfterFunc(wait, func() {
		x.reservesSlowly.Store(true)
		left <- o.passTurn()
	})
	began := time.Now()
	err := reserve()
	if timer.Stop() {
		return err
	}
	request := <-left
	if err != nil || request == nil {
		return err
	}
	x.reservesSlowly.Store(time.Since(began) >= reserveWait)
	return o.awaitTurn(&protocol.UpdateRequest{Request: request.Request, Turn: make(chan struct{})})
}

// passTurn lets the next queued update of the key run, and returns this update's entry in the key's Queue. The result
// is nil if this update has ended.
func (o *operation) passTurn() *protocol.UpdateRequest {
	o.mu.Lock()
	queued := o.queued
	o.queued = nil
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
	o.queued = place
	ended := o.responded()
	o.mu.Unlock()
	if ended {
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
	var attempt coord.AttemptID
	rand.Read(attempt[:])
	return attempt
}

package kv

import (
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/panics"
)

// leaveWrite returns the result of a write and removes the caller's reference. If there is no result yet, the write is
// abandoned. mu is held before, and released after.
func (o *operation) leaveWrite(ctx context.Context) (coord.WriteResult, error) {
	if fault := o.fault; fault != nil {
		o.leave()
		return coord.WriteResult{}, inDoubt(fault)
	}

	x := o.x // After leave, the operation may belong to another caller.
	result, err := o.write.Response()
	name := writeName(o.deletes)
	if !o.responded() {
		cause := cluster.AbandonError(ctx)
		outcome := o.write.Abandon(cause, &o.fx)
		err = &coord.WriteError{Outcome: outcome, Err: cause}
	}
	o.leave()

	x.noteFailure(name, err)
	return result, err
}

// leaveRead returns the result of a read and removes the caller's reference. mu is held before, and released after.
func (o *operation) leaveRead(ctx context.Context) (coord.ReadResult, error) {
	if fault := o.fault; fault != nil {
		o.leave()
		return coord.ReadResult{}, fault
	}

	x := o.x // After leave, the operation may belong to another caller.
	result, err := o.read.Response()
	if !o.responded() {
		err = cluster.AbandonError(ctx)
	}
	o.leave()

	if errors.Is(err, coord.ErrKeyNotFound) {
		// Remembered is until when a new tombstone of the key is surely kept. Halving allows for fast node clocks.
		result.Remembered = time.Now().Add(x.options.TombstoneGrace/2 - x.options.ReadTimeout)
	}
	x.noteFailure("read", err)
	return result, err
}

// leaveUpdate passes the results of an update to the requests, and starts the next update of the key. mu is held
// before, and released after.
func (o *operation) leaveUpdate() {
	x := o.x
	requests, results, err := o.updateResponse()
	if o.update.Preempted() {
		// Another coordinator competes for the key. Clients are told of such keys, so that they meet at one.
		x.options.Conflict(o.tenantID, o.key, true)
	}

	queued := o.turn
	o.turn = nil
	o.leave()
	if queued != nil {
		defer x.nextBatch(queued) // Even a callback that panics must not block the key.
	}

	x.noteFailure("change", err)
	for i, request := range requests {
		if err != nil {
			request.End(coord.UpdateResult{}, err)
		} else {
			request.End(results[i], nil)
		}
	}
}

// updateResponse returns the update's requests, and either a result for each or one error for all.
func (o *operation) updateResponse() ([]*protocol.UpdateRequest, []coord.UpdateResult, error) {
	if o.fault != nil {
		return o.update.Requests(), nil, inDoubt(o.fault)
	}
	return o.update.Response()
}

// callBack passes the operation's response to o.waiter, whose reference keeps the operation from being reused.
func (o *operation) callBack() {
	o.mu.Lock()
	o.callBackLocked(context.Background())
}

// callBackLocked passes the response to the waiter. If there is no response yet, ctx provides the cause of the error.
// mu is held before, and released after.
func (o *operation) callBackLocked(ctx context.Context) {
	defer panics.Handle(o.x.cluster.ReportPanic) // This goroutine may deliver the replies of all tenants.
	waiter := o.waiter
	o.waiter = nil
	switch o.kind {
	case opWrite:
		waiter.Written(o.leaveWrite(ctx))
	case opRead:
		waiter.Found(o.leaveRead(ctx))
	case opUpdate:
		o.leaveUpdate()
	case opGathering:
		o.leaveGathering()
	}
}

// expire ends the wait of a caller whose deadline has passed. mu is held before, and released after.
func (o *operation) expire() {
	o.callerDeadline = protocol.Never
	if o.waiter != nil {
		o.callBackLocked(context.Background())
		return
	}
	o.dispatch()
}

// abandon stops w from waiting for the response, because ctx has ended. Nothing happens if w has received the response
// or is about to. The operation may then already belong to another caller.
func (o *operation) abandon(ctx context.Context, w coord.Waiter) {
	o.mu.Lock()
	if o.waiter != w || o.responded() {
		o.mu.Unlock()
		return
	}
	o.callBackLocked(ctx)
}

// noteResponse reports what the operation has met until its response: waits, slow replicas, and concurrent versions.
// The caller holds mu.
func (o *operation) noteResponse() {
	if o.fault != nil {
		return
	}
	if f := o.x.options.Events.Wait; f != nil && o.machine.Plan().Waited() {
		f()
	}
	if o.kind == opRead {
		o.noteStragglers()
	}
	_, winner, loser := o.machine.Decided()
	if f := o.x.options.Events.Conflict; f != nil && winner.Exists() {
		f(o.tenantID, o.key, winner, loser)
	}
}

// noteStragglers keeps later reads from waiting for the replicas that did not respond to this read in time.
func (o *operation) noteStragglers() {
	for i, p := range o.route.peers {
		if waited := o.read.WaitedInVain(i); waited > 0 {
			p.Repairs.Note(waited)
		}
	}
}

// noteFailure reports err to coord.Events if the operation has missed its quorum, or has found a violated invariant.
func (x *Executor) noteFailure(operation string, err error) {
	if errors.Is(err, coord.ErrInvariant) {
		x.cluster.Violated(err)
	}
	if quorum, ok := errors.AsType[*coord.QuorumError](err); ok && x.options.Events.QuorumFailure != nil {
		x.options.Events.QuorumFailure(operation, quorum)
	}
}

// writeName returns the name of a plain write for noteFailure.
func writeName(deletes bool) string {
	if deletes {
		return "delete"
	}
	return "write"
}

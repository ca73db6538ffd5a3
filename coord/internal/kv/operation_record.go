package kv

import (
	"context"
	"crypto/rand"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// store takes one step on the operation's idempotency record, and passes the
// result to the state machine.
func (o *operation) store(step protocol.StoreStep) {
	machine := o.machine.(protocol.Recorder)
	a := machine.RecordArguments()
	ctx, cancel := context.WithDeadline(context.Background(), o.expires)
	defer cancel()
	var record coord.IdempotencyRecord
	var err error
	switch step {
	case protocol.StepReserve:
		record, err = o.x.options.Idempotency.Reserve(ctx, o.record, a.Fingerprint, a.Attempt, protocol.RecordLease)
	case protocol.StepAssignVersion:
		record, err = o.x.options.Idempotency.AssignVersion(ctx, o.record, a.Attempt, a.Version, a.Response)
	case protocol.StepComplete:
		err = o.x.options.Idempotency.Complete(ctx, o.record, a.Version, a.Level)
	case protocol.StepRelease:
		err = o.x.options.Idempotency.Release(ctx, o.record, a.Attempt)
	case protocol.StepRetract:
		err = o.x.options.Idempotency.Retract(ctx, o.record, a.Attempt, a.Version)
	}
	o.mu.Lock()
	if o.trace != nil {
		o.traceStored(step, err)
	}
	switch step {
	case protocol.StepReserve, protocol.StepAssignVersion, protocol.StepRetract:
		machine.Recorded(step, record, err, o.x.cluster.Now(), &o.fx)
	default:
		// A failure of either only costs a later request some work.
		o.x.cluster.Report(context.Background(), "update an idempotency record", err)
	}
	o.refs--
	o.dispatch()
}

// newAttempt names the operation's idempotency record and returns a random id for
// this attempt at it. Without an idempotency key it returns the zero id.
func (o *operation) newAttempt(idempotencyKey string) coord.AttemptID {
	if idempotencyKey == "" {
		return coord.AttemptID{}
	}
	o.record = coord.IdempotentRequest{Tenant: o.keyspace, Key: o.key, IdempotencyKey: idempotencyKey}
	var attempt coord.AttemptID
	rand.Read(attempt[:])
	return attempt
}

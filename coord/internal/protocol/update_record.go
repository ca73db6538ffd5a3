package protocol

import (
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// idempotentUpdate is the state of an update with an idempotency key. Such an update has one request. The idempotency
// record receives each decision before the decision is applied: the version to be proposed, or the rejection. A later
// attempt looks for that version instead of making a new version. Only if the version can never take effect, the
// record is retracted and the update begins again.
type idempotentUpdate struct {
	fingerprint coord.Fingerprint
	attempt     coord.AttemptID
	retryAt     Instant // retryAt is when to reread the idempotency record, which another try of the request holds.
	backoff     time.Duration
	record      coord.IdempotencyRecord // record is the idempotency record, with the version or rejection chosen for the request.
	busy        bool                    // busy is set while a call on the idempotency record is in progress.
	// forgotten is set if the key's history no longer shows the fate of record.Version. The attempt that proposed
	// the version may still complete the record, so the record is polled until pollUntil.
	forgotten bool
	pollUntil Instant
}

// completionWait is how long an update waits for another attempt to record an outcome that the key has forgotten.
const completionWait = time.Second

var errOutcomeUnknown = fmt.Errorf("%w: the first attempt got no response, and the key has changed too often since to tell whether it took effect;"+
	" do not retry, but read the key", coord.ErrOutcomeUnknown)

// poll schedules the next read of the idempotency record.
func (k *idempotentUpdate) poll(now Instant) {
	k.backoff = min(max(2*k.backoff, recordPollMin), recordPollMax)
	k.retryAt = now.Add(k.backoff)
}

// These constants are the first byte of a response in an idempotency record.
const (
	responseUnchanged = iota // The update left the key as it was, for example because its condition failed.
	responseChanged
)

// RecordArguments implements Recorder.
func (e *Update) RecordArguments() RecordArguments {
	k := e.idempotent
	a := RecordArguments{
		Fingerprint: k.fingerprint, Attempt: k.attempt, Version: k.record.Version,
		Response: k.record.Response, Level: max(e.level, coord.Quorum),
	}
	if k.record.State != 0 {
		a.Attempt = k.record.Attempt // Removing the idempotency record requires the id of the attempt that made the record.
	}
	return a
}

// followRecord requests the action on the idempotency record that the state of the Paxos rounds calls for.
func (e *Update) followRecord(fx *Effects) {
	k, c := e.idempotent, &e.proposer
	switch {
	case k.busy:
	case c.stage == proposerEnded && errors.Is(c.err, errForgotten) &&
		!errors.Is(c.err, coord.ErrIdempotencyUnavailable):
		k.forgotten, k.pollUntil = true, Never
		c.stage, c.err, fx.Store = proposerIdle, nil, StepReserve
	case c.stage == proposerVoid:
		k.busy, fx.Store = true, StepRetract
	case c.stage == proposerDecided && e.requests[0].state.Load() == requestEnded:
		c.fail(coord.ErrDeadlineExceeded) // The client has stopped waiting, so the update is not proposed.
		fx.Store = StepRelease
	case c.stage == proposerDecided && e.results[0].Blocked:
		// An update that found a transaction's lock has no response to store. What earlier attempts sent can no longer
		// take effect, and their idempotency record is removed.
		c.stage, fx.Store = proposerEnded, StepRelease
	case c.stage == proposerDecided:
		changed := byte(responseUnchanged)
		decided := c.next.Head
		if decided.Exists() {
			changed = responseChanged
		} else {
			decided = coord.Head{Timestamp: c.ballot.Timestamp, Writer: c.ballot.Writer, Clock: c.ballot.Clock}
		}
		response := e.requests[0].Request.Encode(e.results[0].Response)
		if response == nil && changed == responseUnchanged {
			c.stage, fx.Store = proposerEnded, StepRelease
			return
		}
		k.record = coord.IdempotencyRecord{
			Attempt: k.attempt, Version: decided, Response: append([]byte{changed}, response...),
		}
		k.busy, fx.Store = true, StepAssignVersion
	case c.stage == proposerEnded && c.err == nil && k.record.State != coord.RecordDone:
		e.respondFrom(&k.record)
		fx.Store = StepComplete
	}
}

// Recorded implements Recorder.
func (e *Update) Recorded(step StoreStep, record coord.IdempotencyRecord, err error, now Instant, fx *Effects) {
	k, c := e.idempotent, &e.proposer
	k.busy = false
	if e.done {
		return
	}
	switch {
	case err != nil:
		c.fail(fmt.Errorf("%s idempotency key: %w", step, err))
	case step == StepAssignVersion && record.Attempt == k.attempt && record.Version.Compare(&k.record.Version) == 0:
		k.record = record
		c.proceed(now, fx)
	case step == StepReserve:
		e.reserved(record, now, fx)
	default: // The idempotency record was removed, or its reservation expired, so the update reserves it again.
		k.record = coord.IdempotencyRecord{}
		c.stage = proposerIdle
		fx.Store = StepReserve
	}
	e.settle(fx)
}

// reserved acts on the idempotency record that StepReserve has returned.
func (e *Update) reserved(record coord.IdempotencyRecord, now Instant, fx *Effects) {
	k, c := e.idempotent, &e.proposer
	switch {
	case record.Fingerprint != k.fingerprint:
		c.fail(coord.ErrIdempotencyConflict)
	case record.State == coord.RecordReserved && record.Attempt != k.attempt:
		k.poll(now)
	case k.forgotten && record.State == coord.RecordAssigned && record.Version.Compare(&k.record.Version) == 0:
		k.pollUntil = min(k.pollUntil, now.Add(min(completionWait, time.Duration(c.deadline-now)/2)))
		k.poll(now)
		if k.retryAt > k.pollUntil {
			c.doubt(errOutcomeUnknown)
		}
	case record.State == coord.RecordDone,
		record.State == coord.RecordAssigned && len(record.Response) > 0 && record.Response[0] == responseUnchanged:
		e.respondFrom(&record)
		record.State = coord.RecordDone
		k.record, c.stage = record, proposerEnded
		// The result comes from the idempotency record. No hints are made, as the versions seen may be uncommitted.
		c.hinted = FirstN(len(c.Targets))
	default:
		k.forgotten, c.hold, c.cleared, c.attempts = false, true, false, nil
		if record.State == coord.RecordAssigned {
			k.record, c.attempts = record, []coord.Head{record.Version}
		}
		c.begin(now, fx)
	}
}

// respondFrom takes the update's result from the response that is stored in an idempotency record.
func (e *Update) respondFrom(record *coord.IdempotencyRecord) {
	r := coord.UpdateResult{
		Change: record.Version.Change(), Clock: record.Version.Clock, Duplicate: record.Attempt != e.idempotent.attempt,
	}
	if len(record.Response) == 0 {
		e.proposer.fail(fmt.Errorf("%w: idempotency record without a response", coord.ErrCorrupt))
		return
	}
	if record.Response[0] == responseUnchanged {
		r.Change = coord.ChangeID{}
	}
	var err error
	if r.Response, err = e.requests[0].Request.Decode(record.Response[1:]); err != nil {
		e.proposer.fail(fmt.Errorf("response in idempotency record: %w", err))
		return
	}
	e.results = []coord.UpdateResult{r}
}

package protocol

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// idempotentUpdate is what an update with an idempotency key remembers. Such an update
// has one request. Its idempotency record contains each decision before it is applied: the
// version to be proposed, or the rejection. A later attempt looks for that version
// instead of making its own. Only if it can never take effect, the record is retracted
// and the update begins again.
type idempotentUpdate struct {
	fingerprint coord.Fingerprint
	attempt     coord.AttemptID
	retryAt     Instant // when to look at the record again, because another attempt holds it
	backoff     time.Duration
	record      coord.IdempotencyRecord // the decision that this attempt has made or follows
	busy        bool                    // a step on the record is in progress
}

// The first byte of a response in an idempotency record.
const (
	responseUnchanged = iota // the key did not permit the change, or did not need it
	responseChanged
)

// RecordArguments implements Recorder.
func (e *Update) RecordArguments() RecordArguments {
	k := e.idempotent
	a := RecordArguments{Fingerprint: k.fingerprint, Attempt: k.attempt, Version: k.record.Version, Response: k.record.Response, Level: max(e.level, coord.Quorum)}
	if k.record.State != 0 {
		a.Attempt = k.record.Attempt // of the record to be retracted
	}
	return a
}

// followRecord takes the next step on the record.
func (e *Update) followRecord(fx *Effects) {
	k, c := e.idempotent, &e.proposer
	switch {
	case k.busy:
	case c.stage == proposerVoid:
		k.busy, fx.Store = true, StepRetract
	case c.stage == proposerDecided && e.requests[0].state.Load() == requestEnded:
		c.fail(coord.ErrDeadlineExceeded) // the client has left, and nothing was sent
		fx.Store = StepRelease
	case c.stage == proposerDecided && e.results[0].Blocked:
		// That is no response to remember. Earlier attempts are settled, and their record is retracted.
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
		k.record = coord.IdempotencyRecord{Attempt: k.attempt, Version: decided, Response: append([]byte{changed}, response...)}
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
	default: // the record was retracted, or the reservation had ended
		k.record = coord.IdempotencyRecord{}
		c.stage = proposerIdle
		fx.Store = StepReserve
	}
	e.settle(fx)
}

// reserved acts on the current record.
func (e *Update) reserved(record coord.IdempotencyRecord, now Instant, fx *Effects) {
	k, c := e.idempotent, &e.proposer
	switch {
	case record.Fingerprint != k.fingerprint:
		c.fail(coord.ErrIdempotencyConflict)
	case record.State == coord.RecordReserved && record.Attempt != k.attempt:
		k.backoff = min(max(2*k.backoff, recordPollMin), recordPollMax)
		k.retryAt = now.Add(k.backoff)
	case record.State == coord.RecordDone, record.State == coord.RecordAssigned && len(record.Response) > 0 && record.Response[0] == responseUnchanged:
		e.respondFrom(&record)
		record.State = coord.RecordDone
		k.record, c.stage = record, proposerEnded
		c.hinted = FirstN(len(c.Targets)) // what its own rounds have found may not be committed
	default:
		c.hold, c.cleared, c.attempts = true, false, nil
		if record.State == coord.RecordAssigned {
			k.record, c.attempts = record, []coord.Head{record.Version}
		}
		c.begin(now, fx)
	}
}

// respondFrom makes the response in a record that of the update.
func (e *Update) respondFrom(record *coord.IdempotencyRecord) {
	r := coord.UpdateResult{Change: record.Version.Change(), Clock: record.Version.Clock, Duplicate: record.Attempt != e.idempotent.attempt}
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

package engine

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// keyedEdit is what an edit with an idempotency key remembers. Such an edit has one turn. Its
// idempotency record contains each decision before it is carried out: the version to be
// proposed, or the refusal. A later attempt looks for that version instead of making its own.
// Only if it can never take effect, the record is retracted and the edit begins again.
type keyedEdit struct {
	print   coord.Fingerprint
	attempt coord.AttemptID
	retryAt instant // when to look at the record again, because another attempt holds it
	backoff time.Duration
	record  coord.IdempotencyRecord // the decision that this attempt has made or follows
	busy    bool                    // a step on the record is in progress
}

// The first byte of an answer in an idempotency record.
const (
	answerUnchanged = iota // the key did not permit the change, or did not need it
	answerChanged
)

// recordArguments implements recorder.
func (e *edit) recordArguments() recordArguments {
	k := e.keyed
	a := recordArguments{print: k.print, attempt: k.attempt, version: k.record.Version, answer: k.record.Response, level: max(e.level, coord.Quorum)}
	if k.record.State != 0 {
		a.attempt = k.record.Attempt // of the record to be retracted
	}
	return a
}

// followRecord takes the next step on the record.
func (e *edit) followRecord(fx *effects) {
	k, c := e.keyed, &e.conditional
	switch {
	case k.busy:
	case c.stage == conditionalVoid:
		k.busy, fx.store = true, stepRetract
	case c.stage == conditionalDecided && e.turns[0].state.Load() == turnEnded:
		c.fail(coord.ErrDeadlineExceeded) // the client has left, and nothing was sent
		fx.store = stepRelease
	case c.stage == conditionalDecided:
		changed := byte(answerUnchanged)
		decided := c.next.Head
		if decided.Exists() {
			changed = answerChanged
		} else {
			decided = coord.Head{Timestamp: c.ballot.Timestamp, Writer: c.ballot.Writer, Clock: c.ballot.Clock}
		}
		answer := e.turns[0].request.Encode(e.results[0].Response)
		k.record = coord.IdempotencyRecord{Attempt: k.attempt, Version: decided, Response: append([]byte{changed}, answer...)}
		k.busy, fx.store = true, stepMint
	case c.stage == conditionalEnded && c.err == nil && k.record.State != coord.RecordDone:
		e.answerFrom(&k.record)
		fx.store = stepComplete
	}
}

// recorded implements recorder.
func (e *edit) recorded(step storeStep, record coord.IdempotencyRecord, err error, now instant, fx *effects) {
	k, c := e.keyed, &e.conditional
	k.busy = false
	if e.done {
		return
	}
	switch {
	case err != nil:
		c.fail(fmt.Errorf("%s idempotency key: %w", step, err))
	case step == stepMint && record.Attempt == k.attempt && record.Version.Compare(&k.record.Version) == 0:
		k.record = record
		c.proceed(now, fx)
	case step == stepReserve:
		e.reserved(record, now, fx)
	default: // the record was retracted, or the reservation had ended
		k.record = coord.IdempotencyRecord{}
		c.stage = conditionalIdle
		fx.store = stepReserve
	}
	e.settle(fx)
}

// reserved acts on the current record.
func (e *edit) reserved(record coord.IdempotencyRecord, now instant, fx *effects) {
	k, c := e.keyed, &e.conditional
	switch {
	case record.Fingerprint != k.print:
		c.fail(coord.ErrIdempotencyConflict)
	case record.State == coord.RecordReserved && record.Attempt != k.attempt:
		k.backoff = min(max(2*k.backoff, recordPollMin), recordPollMax)
		k.retryAt = now.add(k.backoff)
	case record.State == coord.RecordDone, record.State == coord.RecordAssigned && len(record.Response) > 0 && record.Response[0] == answerUnchanged:
		e.answerFrom(&record)
		record.State = coord.RecordDone
		k.record, c.stage = record, conditionalEnded
	default:
		c.hold, c.cleared, c.attempts = true, false, nil
		if record.State == coord.RecordAssigned {
			k.record, c.attempts = record, []coord.Head{record.Version}
		}
		c.begin(now, fx)
	}
}

// answerFrom makes the answer in a record that of the edit.
func (e *edit) answerFrom(record *coord.IdempotencyRecord) {
	r := coord.UpdateResult{Change: record.Version.Change(), Clock: record.Version.Clock, Duplicate: record.Attempt != e.keyed.attempt}
	if len(record.Response) == 0 {
		e.conditional.fail(fmt.Errorf("%w: idempotency record without an answer", coord.ErrCorrupt))
		return
	}
	if record.Response[0] == answerUnchanged {
		r.Change = coord.ChangeID{}
	}
	var err error
	if r.Response, err = e.turns[0].request.Decode(record.Response[1:]); err != nil {
		e.conditional.fail(fmt.Errorf("answer in idempotency record: %w", err))
		return
	}
	e.results = []coord.UpdateResult{r}
}

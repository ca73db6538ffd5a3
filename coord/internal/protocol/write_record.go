package protocol

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/pairdb/coordinator/coord"
)

// RecordArguments implements Recorder.
func (w *Write) RecordArguments() RecordArguments {
	return RecordArguments{
		Fingerprint: w.fingerprint, Attempt: w.attempt, Version: w.version.Head, Level: w.level, Blind: w.blind,
	}
}

// Recorded implements Recorder.
func (w *Write) Recorded(step StoreStep, record coord.IdempotencyRecord, err error, now Instant, fx *Effects) {
	if step == StepAssignVersion {
		w.versionAssigned(record, err, now, fx)
	} else {
		w.reserved(record, err, now, fx)
	}
}

// reserved processes the result of StepReserve.
func (w *Write) reserved(record coord.IdempotencyRecord, err error, now Instant, fx *Effects) {
	if w.stage != writeGathering && w.stage != writeWaiting {
		if err == nil && record.State == coord.RecordReserved && record.Attempt == w.attempt && !w.assignSent {
			fx.Store = StepRelease
		}
		return
	}
	if err != nil {
		w.fail(w.unsent(), fmt.Errorf("reserve idempotency key: %w", err), fx)
		return
	}
	w.follow(record, now, fx)
}

// versionAssigned processes the result of StepAssignVersion.
func (w *Write) versionAssigned(record coord.IdempotencyRecord, err error, now Instant, fx *Effects) {
	if w.stage != writeAssigning {
		return
	}
	// A blind write learns only now what a reservation would have shown, and must report the same outcome.
	failure, stated := errors.AsType[*coord.WriteError](err)
	if w.blind && (stated && failure.Outcome == coord.NotApplied ||
		record.State >= coord.RecordAssigned && record.Fingerprint != w.fingerprint) {
		w.assignSent = false
	}
	w.blind = false
	if err != nil {
		w.fail(w.unsent(), fmt.Errorf("assign a version to the idempotency key: %w", err), fx)
		return
	}
	switch {
	case record.State >= coord.RecordAssigned && record.Attempt == w.attempt &&
		record.Version.Compare(&w.version.Head) == 0:
		w.send(now, fx)
	case record.State == 0:
		// The reservation of the idempotency record ended before the version was stored there. The attempt keeps its id,
		// and assignSent stays set: if a delayed copy of the call still stores the version, the write continues with it.
		w.stage = writeGathering
		w.owns = false
		fx.Store = StepReserve
	default:
		w.follow(record, now, fx)
	}
}

// follow acts on the current idempotency record. There are three cases: this attempt must assign a version, another
// attempt is in progress, or the record already contains a version.
func (w *Write) follow(record coord.IdempotencyRecord, now Instant, fx *Effects) {
	switch {
	case record.Fingerprint != w.fingerprint:
		w.fail(w.unsent(), coord.ErrIdempotencyConflict, fx)
	case record.State == coord.RecordReserved && record.Attempt == w.attempt:
		w.owns = true
		if w.err != nil {
			w.fail(w.unsent(), w.err, fx)
			return
		}
		w.stage = writeGathering
		w.askClocks(now, fx)
		w.proceed(now, fx)
	case record.State == coord.RecordReserved:
		w.stage = writeWaiting
		w.retryAt = now.Add(w.backoff)
		w.backoff = min(2*w.backoff, recordPollMax)
	default:
		w.version = coord.Version{Head: record.Version, Value: w.value}
		w.duplicate, w.err = true, nil
		w.intent = coord.IntentPropose
		w.assignSent = true
		w.doneAt = record.Level
		if record.State == coord.RecordDone && record.Level >= w.level {
			w.succeed(fx)
			return
		}
		w.send(now, fx)
	}
}

// fingerprintOf identifies what a request with an idempotency key does. A retry may use another level, but not
// another value, lifetime or operation. The hash includes the value's length, so that the bytes after the value
// cannot be mistaken for a part of the value.
func fingerprintOf(req coord.WriteRequest) coord.Fingerprint {
	h := sha256.New()
	var head [9]byte
	if req.Delete {
		head[0] = 1
	}
	binary.BigEndian.PutUint64(head[1:], uint64(len(req.Value)))
	h.Write(head[:])
	h.Write(req.Value)
	if req.TTL != 0 {
		binary.BigEndian.PutUint64(head[1:], uint64(req.TTL))
		h.Write(head[1:])
	}
	return coord.Fingerprint(h.Sum(nil)[:16])
}

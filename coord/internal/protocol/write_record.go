package protocol

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/pairdb/coordinator/coord"
)

// writeRecord is what one attempt of a write knows about the request's idempotency record.
type writeRecord struct {
	fingerprint coord.Fingerprint
	attempt     coord.AttemptID
	rejection   error // rejection fails the write, unless an earlier attempt has stored a version in the record.
	skipLookup  bool  // skipLookup is RecordArguments.Blind, and ends with the result of the first assignment.
	readOnly    bool  // readOnly is set by Write.Refuse.

	poll           recordPoll
	reserved       bool        // reserved is set if this attempt holds the record's reservation.
	mayHaveVersion bool        // mayHaveVersion is set if the record may have a version, which a retry would send.
	duplicate      bool        // duplicate is set if the write has adopted the version that it found in the record.
	metLevel       coord.Level // metLevel is the consistency level that an earlier attempt has met.
}

// reservedIn reports whether a stored record is this attempt's reservation.
func (r *writeRecord) reservedIn(record *coord.IdempotencyRecord) bool {
	return record.State == coord.RecordReserved && record.Attempt == r.attempt
}

// Refuse keeps a prepared write with an idempotency key from storing anything. A retry succeeds if an earlier attempt
// has met the level, and otherwise fails with err, in doubt. A new request fails with err, and leaves no record.
func (w *Write) Refuse(err error) {
	w.record.rejection = err
	w.record.skipLookup = false
	w.record.readOnly = true
}

// RecordArguments implements Recorder.
func (w *Write) RecordArguments() RecordArguments {
	return RecordArguments{
		Fingerprint: w.record.fingerprint,
		Attempt:     w.record.attempt,
		Version:     w.version.Head,
		Level:       w.level,
		Blind:       w.record.skipLookup,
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
	if !w.needsVersion() {
		// The write has ended meanwhile. If the reservation stayed, a retry would have to wait for it to expire.
		if err == nil && w.record.reservedIn(&record) && !w.record.mayHaveVersion {
			fx.Store = StepRelease
		}
		return
	}
	if err != nil {
		w.fail(w.unsentOutcome(), fmt.Errorf("reserve idempotency key: %w", err), fx)
		return
	}
	w.followRecord(record, now, fx)
}

// versionAssigned processes the result of StepAssignVersion.
func (w *Write) versionAssigned(record coord.IdempotencyRecord, err error, now Instant, fx *Effects) {
	if w.stage != writeAssigning {
		return // The write has timed out, or was cancelled.
	}
	assigned := record.State >= coord.RecordAssigned

	// A write that skipped the lookup learns only now that the store is down, or that another request has used the
	// idempotency key. A lookup would have ended as "not applied" then, and so must this write.
	if w.record.skipLookup {
		w.record.skipLookup = false
		otherRequest := assigned && record.Fingerprint != w.record.fingerprint
		if isNotApplied(err) || otherRequest {
			w.record.mayHaveVersion = false
		}
	}

	switch {
	case err != nil:
		w.fail(w.unsentOutcome(), fmt.Errorf("assign a version to the idempotency key: %w", err), fx)
	case assigned && record.Attempt == w.record.attempt && record.Version.Compare(&w.version.Head) == 0:
		// Every retry will find this version, so replicas may have it now.
		w.send(now, fx)
	case record.State == noRecord:
		// The reservation ended before the version was stored. The attempt keeps its id, and mayHaveVersion stays set:
		// if a delayed copy of the call still stores the version, the write continues with it.
		w.stage = writeGathering
		w.record.reserved = false
		fx.Store = StepReserve
	default:
		// Another reservation or version came first, and the version just issued must never be sent.
		w.followRecord(record, now, fx)
	}
}

// isNotApplied reports whether err states that a write has had no effect, and never will.
func isNotApplied(err error) bool {
	failure, ok := errors.AsType[*coord.WriteError](err)
	return ok && failure.Outcome == coord.NotApplied
}

// followRecord continues the write as the stored idempotency record demands.
func (w *Write) followRecord(record coord.IdempotencyRecord, now Instant, fx *Effects) {
	switch {
	case record.Fingerprint != w.record.fingerprint:
		// Another request has used the idempotency key. Its version must not be sent with this request's value.
		w.fail(w.unsentOutcome(), coord.ErrIdempotencyConflict, fx)

	case w.record.reservedIn(&record):
		// No earlier attempt has chosen a version. So this is a new write, which the caller may have rejected, for
		// example because of a full quota. The rejection has waited until now, since a retry must still succeed.
		w.record.reserved = true
		if w.record.rejection != nil {
			w.fail(w.unsentOutcome(), w.record.rejection, fx)
			return
		}
		w.stage = writeGathering
		w.askClocks(now, fx) // Replicas that failed during a wait for the record have not been replaced yet.
		w.proceed(now, fx)

	case record.State == coord.RecordReserved:
		// Another attempt is in progress. It will assign a version, or its reservation will end.
		w.stage = writeWaiting
		w.record.poll.schedule(now)

	default:
		w.adoptVersion(&record, now, fx)
	}
}

// adoptVersion completes the write with the version that the record already has. A new version would apply the request
// a second time, over whatever others have written since.
func (w *Write) adoptVersion(record *coord.IdempotencyRecord, now Instant, fx *Effects) {
	w.version = coord.Version{Head: record.Version, Value: w.value}
	w.intent = coord.IntentPropose // The version is not new, but may be uncommitted.
	w.record.duplicate = true
	w.record.mayHaveVersion = true
	w.record.metLevel = record.Level

	if record.State == coord.RecordDone && record.Level >= w.level {
		w.succeed(fx)
		return
	}
	w.send(now, fx)
}

// FingerprintOf identifies what a request with an idempotency key does. A retry may use another level, but not
// another value, lifetime or operation. The hash includes the value's length, so that the bytes after the value
// cannot be mistaken for a part of the value.
func FingerprintOf(req *coord.WriteRequest) coord.Fingerprint {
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

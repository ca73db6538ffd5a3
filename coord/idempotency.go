package coord

import (
	"context"
	"time"
)

// DefaultIdempotencyTTL is how long an idempotency record is kept once the record holds the request's version.
const DefaultIdempotencyTTL = 24 * time.Hour

// IdempotentRequest identifies a request with an idempotency key. The same idempotency
// key for another tenant or key is another request.
type IdempotentRequest struct {
	Tenant         string
	Key            string
	IdempotencyKey string
}

// Fingerprint is a hash of an operation and the payload, without the consistency level.
type Fingerprint [16]byte

// AttemptID identifies one attempt at a request. An AttemptID is random and never reused.
type AttemptID [16]byte

// RecordState is the state of an idempotency record.
type RecordState uint8

const (
	// RecordReserved means that an attempt is in progress but has chosen no version. The record expires (see Reserve).
	RecordReserved RecordState = iota + 1
	// RecordAssigned means that the request's version is final. Replicas may or may not have received the version,
	// and sending the version again is always correct.
	RecordAssigned
	// RecordDone means that enough replicas have acknowledged the version for IdempotencyRecord.Level.
	RecordDone
)

// IdempotencyRecord is the progress of a request with an idempotency key. The zero value means that no record exists.
type IdempotencyRecord struct {
	State       RecordState
	Fingerprint Fingerprint
	Attempt     AttemptID // Attempt is the try of the request that reserved this record, and chooses Version.
	Version     Head      // Version is what the request writes, and is set in the states RecordAssigned and RecordDone.
	Response    []byte    // Response is the result of a conditional operation, set from RecordAssigned on.
	Level       Level     // Level is the consistency level that the write has met, and is set only in the state RecordDone.
}

// MaxResponseBytes limits the response that is stored for an idempotency key (IdempotencyRecord.Response).
const MaxResponseBytes = 8 << 10

// Idempotency stores idempotency records for all coordinators. Each method is one atomic step on one record.
// All methods are safe for concurrent use, and return when the context ends. A method fails only if the store did
// not respond, with ErrIdempotencyUnavailable. The step may then have taken effect.
type Idempotency interface {
	// Reserve creates a record in state RecordReserved that expires after lease, unless a record exists. Reserve
	// returns the current record. The caller owns the record if and only if the record's Attempt is attempt.
	Reserve(ctx context.Context, key IdempotentRequest, fp Fingerprint, attempt AttemptID, lease time.Duration) (IdempotencyRecord, error)
	// AssignVersion stores the version, and a response of at most MaxResponseBytes, in the record that attempt has
	// reserved. The record is then kept for the store's TTL. Repeating the same assignment changes nothing.
	// The result is the current record, or zero if no record exists. The assignment has succeeded if and only if
	// the returned record belongs to attempt and is no longer RecordReserved.
	AssignVersion(ctx context.Context, key IdempotentRequest, attempt AttemptID, version Head, response []byte) (IdempotencyRecord, error)
	// Complete records that the assigned version (same timestamp and writer) has met level, and keeps the TTL.
	// Complete does nothing if no record has the version, or if the record has a higher level.
	Complete(ctx context.Context, key IdempotentRequest, version Head, level Level) error
	// Release removes the idempotency record that attempt has only reserved (RecordReserved), if the record exists.
	Release(ctx context.Context, key IdempotentRequest, attempt AttemptID) error
	// Retract removes the record to which attempt has assigned a version that can never take effect.
	// Retract does nothing if the record is missing or RecordDone.
	Retract(ctx context.Context, key IdempotentRequest, attempt AttemptID, version Head) error
	// Ping checks whether the store responds.
	Ping(ctx context.Context) error
	Close() error
}

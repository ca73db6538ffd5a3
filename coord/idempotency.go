package coord

import (
	"context"
	"time"
)

// DefaultIdempotencyTTL is how long a request with an idempotency key is
// remembered once its effect is decided.
const DefaultIdempotencyTTL = 24 * time.Hour

// IdempotentRequest identifies a request with an idempotency key. The same idempotency
// key for another tenant or key is another request.
type IdempotentRequest struct {
	Tenant         string
	Key            string
	IdempotencyKey string
}

// Fingerprint identifies an operation and its payload, but not its consistency
// level.
type Fingerprint [16]byte

// AttemptID identifies one attempt at a request. It is random and never
// reused.
type AttemptID [16]byte

// RecordState is the state of an idempotency record.
type RecordState uint8

const (
	// RecordReserved means that an attempt is in progress and nothing is
	// decided. The record disappears when its lease ends.
	RecordReserved RecordState = iota + 1
	// RecordAssigned means that the version is decided for good. It may or may
	// not have been sent to replicas. Sending it again is always correct.
	RecordAssigned
	// RecordDone means that the version has met Level once.
	RecordDone
)

// IdempotencyRecord is an idempotency record. The zero IdempotencyRecord means that there is none.
type IdempotencyRecord struct {
	State       RecordState
	Fingerprint Fingerprint
	Attempt     AttemptID // who reserved it, and later who assigned its version
	Version     Head      // the decided version, from RecordAssigned on
	Response    []byte    // of a conditional operation, from RecordAssigned on
	Level       Level     // for RecordDone
}

// MaxResponseBytes limits IdempotencyRecord.Response.
const MaxResponseBytes = 8 << 10

// Idempotency stores idempotency records for all coordinators. Each method is
// one atomic step on one record. Methods are safe for concurrent use and
// return when their context ends. They fail only if the store did not respond,
// with ErrIdempotencyUnavailable. The step may then have taken effect.
type Idempotency interface {
	// Reserve creates a record in state RecordReserved that expires after
	// lease, unless a record exists. It returns the current record. The caller
	// owns it if and only if its Attempt is the caller's.
	Reserve(ctx context.Context, key IdempotentRequest, fp Fingerprint, attempt AttemptID, lease time.Duration) (IdempotencyRecord, error)
	// AssignVersion decides the version of the record that attempt has reserved, and its
	// response, which has at most MaxResponseBytes. The record is then kept for the
	// store's TTL. Repeating the same assignment changes nothing. It returns the current
	// record, or the zero IdempotencyRecord if there is none. The assignment has
	// succeeded if and only if the record belongs to attempt and is no longer
	// RecordReserved.
	AssignVersion(ctx context.Context, key IdempotentRequest, attempt AttemptID, version Head, response []byte) (IdempotencyRecord, error)
	// Complete records that the assigned version (same timestamp and writer) has
	// met level. It does nothing if there is no such record, or if the record
	// has a higher level. The TTL does not change.
	Complete(ctx context.Context, key IdempotentRequest, version Head, level Level) error
	// Release ends a reservation of attempt early. It does nothing if there is
	// none.
	Release(ctx context.Context, key IdempotentRequest, attempt AttemptID) error
	// Retract removes a record that attempt has assigned a version to, because the
	// version can never take effect. It does nothing if there is none, or if it is
	// RecordDone.
	Retract(ctx context.Context, key IdempotentRequest, attempt AttemptID, version Head) error
	// Ping checks whether the store responds.
	Ping(ctx context.Context) error
	Close() error
}

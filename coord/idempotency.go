package coord

import (
	"context"
	"time"
)

// DefaultIdempotencyTTL is how long an idempotency record is kept once the record holds the request's version.
const DefaultIdempotencyTTL = 24 * time.Hour

// ErrOtherGrant refuses a transaction that an earlier request has decided, under another name for its receipt.
var ErrOtherGrant error = refusedRetry("a transaction with this idempotency key has run on these keys already, " +
	"under a token with another grant; retry with a token for that grant to get its response")

// ErrUndone refuses a retry whose first attempt lies in one of the tenant's UndonePeriods.
var ErrUndone error = refusedRetry("the request with this idempotency key ran in a period that an undo has taken " +
	"back, or of which only some keys were restored; read its keys, and if it is still needed, send it with a new " +
	"idempotency key")

// refusedRetry is an ErrIdempotencyConflict for a request that may well be the same as the earlier one.
type refusedRetry string

func (e refusedRetry) Error() string { return string(e) }
func (refusedRetry) Unwrap() error   { return ErrIdempotencyConflict }

// IdempotentRequest identifies a request with an idempotency key. The same idempotency
// key for another tenant or key is another request.
type IdempotentRequest struct {
	Tenant         string
	Key            string
	IdempotencyKey string
	Stamp          Stamp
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
	// Level is the consistency level that the write has met, and is set only in the state RecordDone.
	Level Level
}

// RecordPlace is the internal key of an idempotency record on the storage nodes, and the type of its value.
type RecordPlace struct {
	Key  string
	Type ValueType
}

// MaxResponseBytes limits the response that is stored for an idempotency key (IdempotencyRecord.Response).
const MaxResponseBytes = 8 << 10

// Idempotency stores idempotency records for all coordinators. Each method is one atomic step on one record.
// All methods are safe for concurrent use, and return when the context ends. A method fails only if the store did
// not respond, with ErrIdempotencyUnavailable. The step may then have taken effect.
type Idempotency interface {
	// Reserve creates a record in state RecordReserved that expires after lease, unless a record exists. Reserve
	// returns the current record. The caller may assign a version if and only if the record's Attempt is attempt.
	// A reservation only avoids duplicate work, so a store may return a reservation without keeping it.
	Reserve(
		ctx context.Context, key IdempotentRequest, fp Fingerprint, attempt AttemptID, lease time.Duration,
	) (IdempotencyRecord, error)
	// AssignVersion stores the version, and a response of at most MaxResponseBytes, in the record that attempt has
	// reserved with fp. A store that keeps no reservations creates the record if none exists, except for the zero
	// attempt. The record is then kept for at least the store's TTL, and no other assignment succeeds.
	// The result is the current record, or zero if no record exists. The assignment has succeeded if and only if
	// the returned record belongs to attempt and has the version.
	AssignVersion(
		ctx context.Context, key IdempotentRequest, fp Fingerprint, attempt AttemptID, version Head, response []byte,
	) (IdempotencyRecord, error)
	// Complete records that the assigned version (same timestamp and writer) has met level.
	// Complete does nothing if no record has the version, or if the record has a higher level. Complete may also do
	// nothing for a version that is not Conditional and has met exactly Quorum: a retry can send that version again.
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

// FormerRecords are the idempotency records that a cluster has kept in its metadata store before ClusterVersion4.
// No record is added: Reserve and AssignVersion only return the existing record, or the zero record.
type FormerRecords interface {
	Idempotency
	// Survey looks at all records, and at the reservation that holds the store's name.
	Survey(ctx context.Context, name IdempotentRequest) (FormerSurvey, error)
	// Drop removes all records, and can be repeated.
	Drop(context.Context) error
}

// FormerSurvey is the result of FormerRecords.Survey.
type FormerSurvey struct {
	Name      AttemptID     // Name is the attempt of the reservation, or zero.
	Remaining time.Duration // Remaining is the time until the last assigned record has expired, or 0.
}

// ClusterStore is the ID and the Place of the idempotency store on the storage nodes.
const ClusterStore = "cluster"

// FormerStore is the ID and the Place of the FormerRecords.
const FormerStore = "the former table in Postgres"

// MovedSeal is the writer of the version in a record that a change of the store has left. No node id has parentheses.
const MovedSeal = "(moved)"

// StoreName identifies an idempotency store. The zero value names no store.
type StoreName struct {
	// ID is a random id that the store itself keeps, and is the same at every address of the store.
	ID string `json:"id"`
	// Place is the product and the address, without credentials, by which the store was reached when it was named.
	// An empty store at that Place counts as the same store after a loss of its data.
	Place string `json:"place,omitempty"`
}

// IdempotencyStores names the stores that all coordinators must use. It is zero until the first one has responded.
// Once Topology.NodesDecide, only the fields from Previous on matter.
type IdempotencyStores struct {
	Current StoreName `json:"current"`
	// Since is the epoch from which Current is the cluster's store.
	Since uint64 `json:"since"`
	// Previous is the store before a change, whose records are consulted for at least the time Remaining.
	Previous  StoreName     `json:"previous,omitzero"`
	Remaining time.Duration `json:"remaining,omitempty"`
	// Uncopied is set if the nodes decide, but have no copies of the records in Previous.
	Uncopied bool `json:"uncopied,omitempty"`
}

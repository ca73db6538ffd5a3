package entry

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/limit"
)

// Failure describes a failed request to the client. Every protocol can
// express it. A Failure is immutable.
type Failure struct {
	Code    Code
	Reason  string // as the API's documentation lists them
	Message string
	// Outcome is set for a failed write or delete, and for every request that was
	// rejected for load: not_applied or in_doubt. Otherwise it is empty.
	Outcome string
	// RetryAfter is how long the client should wait before it tries again. 0
	// means that the failure suggests nothing.
	RetryAfter time.Duration
	RequestID  string // of an internal error
	// Current is the value that did not permit a conditional operation, or nil.
	Current *Current
	Holder  string // of a lease that another one has
	Step    *int   // index of the step that has ended a transaction, or nil
	// Broken is set instead of the fields above, except for Code, if the request
	// failed with a Broken error. The protocol handles it.
	Broken error
}

// Broken is the error of a request that the protocol could not receive or respond to.
type Broken struct {
	Code Code
	Err  error // of the protocol
}

func (b *Broken) Error() string { return b.Err.Error() }
func (b *Broken) Unwrap() error { return b.Err }

// KeyNotFound is the response to every read of an absent key. It is always the same
// pointer, because it is a frequent response that protocols may prepare once.
var KeyNotFound = keyNotFound.failure(coord.ErrKeyNotFound, false, "")

// ErrMalformed marks a request that the protocol cannot decode.
var ErrMalformed = errors.New("malformed request")

// errStarting rejects requests before there is an engine.
var errStarting = errors.New("the coordinator cannot serve requests yet")

// overloadRetry is how long clients are asked to wait if the coordinator or a key is
// overloaded and nothing better is known.
const overloadRetry = 100 * time.Millisecond

// verdict is how a kind of error is reported.
type verdict struct {
	kind   error
	code   Code
	reason string
	word   string // that the message contains, because clients look for it
}

var keyNotFound = verdict{coord.ErrKeyNotFound, NotFound, "KEY_NOT_FOUND", ""}

// verdicts is ordered: the first row that matches an error decides. A store's failure therefore
// takes precedence over the timeout that it caused.
var verdicts = [...]verdict{
	keyNotFound,
	{errUnauthenticated, Unauthenticated, "UNAUTHENTICATED", ""},
	{errForbidden, PermissionDenied, "FORBIDDEN", ""},
	{coord.ErrInvalidRequest, InvalidArgument, "INVALID_REQUEST", ""},
	{ErrMalformed, InvalidArgument, "INVALID_REQUEST", ""},
	{coord.ErrInvalidReplicationFactor, InvalidArgument, "INVALID_REPLICATION_FACTOR", ""},
	{coord.ErrTenantNotFound, NotFound, "TENANT_NOT_FOUND", "tenant"},
	{coord.ErrTenantExists, AlreadyExists, "TENANT_EXISTS", "tenant"},
	{coord.ErrNodeNotFound, NotFound, "NODE_NOT_FOUND", "node"},
	{coord.ErrNodeInUse, FailedPrecondition, "NODE_IN_USE", "node"},
	{coord.ErrNodeIDTaken, FailedPrecondition, "NODE_IN_USE", "node"},
	{coord.ErrMigrationNotFound, NotFound, "MIGRATION_NOT_FOUND", "migration"},
	{coord.ErrMigrationConflict, FailedPrecondition, "MIGRATION_CONFLICT", ""},
	{coord.ErrUpgradeBlocked, FailedPrecondition, "UPGRADE_BLOCKED", ""},
	{coord.ErrIdempotencyConflict, AlreadyExists, "IDEMPOTENCY_KEY_CONFLICT", "idempotency"},
	{errConditionNotMet, FailedPrecondition, "CONDITION_NOT_MET", ""},
	{errOutOfBounds, FailedPrecondition, "OUT_OF_BOUNDS", ""},
	{errNotANumber, FailedPrecondition, "NOT_A_NUMBER", ""},
	{errLeaseHeld, FailedPrecondition, "LEASE_HELD", ""},
	{coord.ErrContention, Aborted, "CONTENTION", ""},
	{limit.ErrQuota, ResourceExhausted, "QUOTA_EXCEEDED", ""},
	{limit.ErrRate, ResourceExhausted, "RATE_LIMIT_EXCEEDED", ""},
	{coord.ErrOverloaded, ResourceExhausted, "OVERLOADED", ""},
	{coord.ErrShuttingDown, Unavailable, "SHUTTING_DOWN", ""},
	{errStarting, Unavailable, "STARTING", ""},
	{coord.ErrNoQuorum, Unavailable, "QUORUM_NOT_REACHED", ""},
	{coord.ErrIdempotencyUnavailable, Unavailable, "IDEMPOTENCY_UNAVAILABLE", ""},
	{coord.ErrMetadataUnavailable, Unavailable, "METADATA_UNAVAILABLE", ""},
	{coord.ErrReplicaRejected, Unavailable, "QUORUM_NOT_REACHED", "node"},
	{coord.ErrReplicaUnavailable, Unavailable, "QUORUM_NOT_REACHED", "node"},
	{coord.ErrClusterVersion, Unavailable, "SHUTTING_DOWN", ""}, // this coordinator is too old, and exits
	{coord.ErrDeadlineExceeded, DeadlineExceeded, "DEADLINE_EXCEEDED", ""},
	{context.DeadlineExceeded, DeadlineExceeded, "DEADLINE_EXCEEDED", ""},
	{context.Canceled, Canceled, "DEADLINE_EXCEEDED", ""}, // the client has gone away
}

// judge returns the verdict on err. An error that is in no row is internal.
func judge(err error) verdict {
	// CONTENTION promises that nothing has changed and never will.
	if failed := (*coord.WriteError)(nil); errors.As(err, &failed) && failed.Outcome == coord.InDoubt && errors.Is(err, coord.ErrContention) {
		return judge(coord.ErrNoQuorum)
	}
	for i := range verdicts {
		if errors.Is(err, verdicts[i].kind) {
			return verdicts[i]
		}
	}
	return verdict{code: Internal, reason: "INTERNAL"}
}

// Explain returns the Failure for an error that belongs to no single
// request, such as the end of a stream. A client that reports an internal error
// quotes requestID.
func Explain(err error, requestID string) *Failure {
	return judge(err).failure(err, false, requestID)
}

// failure returns the Failure for err. It includes the outcome if
// the request changes keys.
func (v verdict) failure(err error, changesKeys bool, requestID string) *Failure {
	f := &Failure{Code: v.code, Reason: v.reason, Message: v.message(err, requestID)}
	if changesKeys || v.code == ResourceExhausted {
		f.Outcome = v.outcome(err).String()
	}
	switch v.code {
	case ResourceExhausted, Aborted:
		f.RetryAfter = overloadRetry
		if rejection := (*limit.Rejection)(nil); errors.As(err, &rejection) {
			f.RetryAfter = rejection.After
		}
	case FailedPrecondition:
		if r := (*rejectedError)(nil); errors.As(err, &r) {
			f.Current, f.Holder, f.RetryAfter = r.current, r.holder, r.after
		}
		if step, ok := errors.AsType[*StepError](err); ok {
			f.Step = &step.Index
		}
	case Internal:
		f.RequestID = requestID
	}
	return f
}

// message returns the text for the client. It hides the details of internal
// errors, and the addresses and user names in the errors of stores.
func (v verdict) message(err error, requestID string) string {
	switch {
	case v.code == Internal:
		return "internal error; the coordinator's log has the details under request id " + requestID
	case v.kind == coord.ErrKeyNotFound:
		return coord.ErrKeyNotFound.Error()
	case v.kind == coord.ErrMetadataUnavailable, v.kind == coord.ErrIdempotencyUnavailable:
		return v.kind.Error() + "; the coordinator's log says why"
	}
	text := strings.ToValidUTF8(err.Error(), "\uFFFD")
	if v.word != "" && !strings.Contains(strings.ToLower(text), v.word) {
		return v.word + ": " + text
	}
	return text
}

// withoutNodes returns the message of an error without the ids and addresses of storage nodes. It
// still says how many replicas have failed, and in which way.
func withoutNodes(err error, message string) string {
	const hint = "; the coordinator's log names the storage nodes"
	if quorum := (*coord.QuorumError)(nil); errors.As(err, &quorum) {
		plain := *quorum
		plain.Replicas = make([]coord.ReplicaError, len(quorum.Replicas))
		for i, r := range quorum.Replicas {
			plain.Replicas[i] = coord.ReplicaError{Node: "a node", Err: cmp.Or(replicaFault(r.Err), coord.ErrReplicaUnavailable)}
		}
		return cmp.Or(judge(err).kind, coord.ErrNoQuorum).Error() + ": " + plain.Error() + hint
	}
	if kind := replicaFault(err); kind != nil {
		return "node: " + kind.Error() + hint
	}
	return message
}

// replicaFault returns the kind of an error of a storage node, and nil for other errors.
func replicaFault(err error) error {
	for _, kind := range []error{coord.ErrDiskFull, coord.ErrReplicaUnavailable, coord.ErrReplicaRejected, coord.ErrNoQuorum} {
		if errors.Is(err, kind) {
			return kind
		}
	}
	return nil
}

// outcome returns what a failed write or delete has done. The engine reports it
// with its errors. A request that failed before it reached the engine has done
// nothing; for all others the outcome is unknown.
func (v verdict) outcome(err error) coord.Outcome {
	var failed *coord.WriteError
	if errors.As(err, &failed) {
		return failed.Outcome
	}
	switch v.kind {
	case errUnauthenticated, errForbidden, coord.ErrInvalidRequest, ErrMalformed, coord.ErrShuttingDown, errStarting, coord.ErrOverloaded, limit.ErrRate, limit.ErrQuota,
		errConditionNotMet, errOutOfBounds, errNotANumber, errLeaseHeld, coord.ErrContention:
		return coord.NotApplied
	}
	return coord.InDoubt
}

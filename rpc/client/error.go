package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Kinds of errors, for errors.Is.
var (
	ErrInvalidRequest         = errors.New("invalid request")
	ErrKeyNotFound            = errors.New("key not found")
	ErrTenantNotFound         = errors.New("tenant not found")
	ErrIdempotencyKeyConflict = errors.New("idempotency key was used for another operation or value")
	// ErrConditionNotMet, ErrOutOfBounds and ErrNotANumber mean that the current
	// value did not permit the operation, which has had no effect. Error.Current
	// contains the value, except after a patch.
	ErrConditionNotMet        = errors.New("condition not met")
	ErrOutOfBounds            = errors.New("out of bounds")
	ErrNotANumber             = errors.New("not a number")
	ErrLeaseHeld              = errors.New("lease held by another holder")
	ErrContention             = errors.New("contention")
	ErrQuorumNotReached       = errors.New("quorum not reached")
	ErrUnauthenticated        = errors.New("unauthenticated")
	ErrForbidden              = errors.New("forbidden")
	ErrRateLimited            = errors.New("rate limit exceeded")
	ErrQuotaExceeded          = errors.New("quota exceeded")
	ErrOverloaded             = errors.New("overloaded")
	ErrShuttingDown           = errors.New("shutting down")
	ErrDeadlineExceeded       = errors.New("deadline exceeded")
	ErrIdempotencyUnavailable = errors.New("idempotency store unavailable")
	ErrMetadataUnavailable    = errors.New("metadata store unavailable")
	// ErrPatchConditionNotMet means that the key of a patch is absent, as Error.Current tells, or that its Where does
	// not hold. The error also matches ErrConditionNotMet, but so does a Transact that gives up under contention.
	ErrPatchConditionNotMet = errors.New("condition of a patch not met")
	// ErrOutcomeUnknown means that a write has taken effect at most once, and that no retry can tell whether it has.
	// On a busy key, that can happen to a conditional write, and to an increment without an automatic idempotency key.
	// It also ends any call with an automatic key that arrives 90 s late by the cluster's clocks.
	ErrOutcomeUnknown = errors.New("outcome unknown")
	// ErrUpgradeUnfinished means that a request works only after an operator has finished the upgrade of the cluster,
	// or once the storage nodes have built their index.
	ErrUpgradeUnfinished = errors.New("upgrade not finished")
	// ErrTenantFrozen means that an operator has frozen the tenant, which can then only be read.
	ErrTenantFrozen = errors.New("tenant frozen")
	// ErrTenantClosed means that a restore or an undo is rewriting the tenant, or that an operator has closed it.
	// The client retries until its deadline.
	ErrTenantClosed = errors.New("tenant closed")
	// ErrIndexNotFound means that no index fits a query. The error's text has the command that creates one.
	ErrIndexNotFound = errors.New("index not found")
	// ErrIndexBuilding means that the index of a query is not usable yet, or a unique index that a write needs.
	ErrIndexBuilding = errors.New("index building")
	// ErrQueryTooCostly means that a query would visit more entries than its MaxVisited.
	ErrQueryTooCostly = errors.New("query too costly")
	// ErrNotComparable means that a unique index, a change or an aggregate cannot compare a value, such as an array in
	// a field without [].
	ErrNotComparable = errors.New("not comparable")
	// ErrRecordNotKept means that a patch has taken effect, but that its retry cannot return the document, which was
	// too large to be remembered. Read Error.Key instead.
	ErrRecordNotKept = errors.New("record not kept")
	// ErrNotUnique means that a write would give its key a value that another key has in a unique index. Error.Key and
	// Error.Fields say which. The outcome is InDoubt if an earlier attempt got no response.
	ErrNotUnique = errors.New("not unique")
	// ErrChangesMissed ends a watch that would have to list all keys again, unless its request has Relist.
	ErrChangesMissed = errors.New("changes missed")
	// ErrUnavailable means that the coordinator could not be reached, is silent, or is starting.
	ErrUnavailable = errors.New("coordinator unavailable")
	// ErrClosed means that the Client was closed.
	ErrClosed = errors.New("client closed")
)

// kinds maps the coordinator's error reasons, such as "KEY_NOT_FOUND", to this package's sentinel errors.
var kinds = map[string]error{
	"INVALID_REQUEST":          ErrInvalidRequest,
	"KEY_NOT_FOUND":            ErrKeyNotFound,
	"TENANT_NOT_FOUND":         ErrTenantNotFound,
	"TENANT_FROZEN":            ErrTenantFrozen,
	"TENANT_CLOSED":            ErrTenantClosed,
	"INDEX_NOT_FOUND":          ErrIndexNotFound,
	"INDEX_BUILDING":           ErrIndexBuilding,
	"QUERY_TOO_COSTLY":         ErrQueryTooCostly,
	"NOT_COMPARABLE":           ErrNotComparable,
	"RECORD_NOT_KEPT":          ErrRecordNotKept,
	"NOT_UNIQUE":               ErrNotUnique,
	"IDEMPOTENCY_KEY_CONFLICT": ErrIdempotencyKeyConflict,
	"OUTCOME_UNKNOWN":          ErrOutcomeUnknown,
	"CONDITION_NOT_MET":        ErrConditionNotMet,
	"OUT_OF_BOUNDS":            ErrOutOfBounds,
	"NOT_A_NUMBER":             ErrNotANumber,
	"LEASE_HELD":               ErrLeaseHeld,
	"CONTENTION":               ErrContention,
	"QUORUM_NOT_REACHED":       ErrQuorumNotReached,
	"UNAUTHENTICATED":          ErrUnauthenticated,
	"FORBIDDEN":                ErrForbidden,
	"RATE_LIMIT_EXCEEDED":      ErrRateLimited,
	"QUOTA_EXCEEDED":           ErrQuotaExceeded,
	"OVERLOADED":               ErrOverloaded,
	"SHUTTING_DOWN":            ErrShuttingDown,
	"STARTING":                 ErrUnavailable,
	"DEADLINE_EXCEEDED":        ErrDeadlineExceeded,
	"IDEMPOTENCY_UNAVAILABLE":  ErrIdempotencyUnavailable,
	"METADATA_UNAVAILABLE":     ErrMetadataUnavailable,
	"UPGRADE_UNFINISHED":       ErrUpgradeUnfinished,
}

// Outcome says whether a failed write or delete has taken effect.
type Outcome string

const (
	// NotApplied means that the write has had no effect and never will.
	NotApplied Outcome = "not_applied"
	// InDoubt means that the write may have taken effect, or may still take effect, at most once.
	InDoubt Outcome = "in_doubt"
	// Applied means that the write has taken effect. Only ErrRecordNotKept has it.
	Applied Outcome = "applied"
)

// Error is the error of an operation.
type Error struct {
	Code    codes.Code
	Reason  string // Reason is the coordinator's error reason, such as "KEY_NOT_FOUND", or empty.
	Message string
	// Outcome covers all attempts of a write or delete.
	// A read that was rejected because of load may also have an Outcome.
	Outcome Outcome
	// RetryDelay is how long the coordinator asks clients to wait, or 0.
	RetryDelay time.Duration
	// RequestID identifies an internal error in the coordinator's log.
	RequestID string
	// Attempts is how often the operation was tried.
	Attempts int
	// Current is the value that did not permit a conditional operation, or nil.
	Current *Current
	// Holder names the current holder of the lease after ErrLeaseHeld.
	Holder string
	// Step is the index of the operation that ended a transaction with ErrOutOfBounds, ErrNotANumber or
	// ErrPatchConditionNotMet. Otherwise Step is nil.
	Step *int
	// Key is the key of that operation, if it comes from the function of Client.Transact.
	// After ErrNotUnique, Key is the caller's own key that was refused.
	// After Client.Transact or Client.Update has given up with ErrContention, Key is the busy key, if it is known.
	Key string
	// Fields has the fields of the unique index after ErrNotUnique.
	Fields []string
	// Duplicate is set if the error is the stored response of an earlier request with the same idempotency key.
	// Current then describes the key at the time of that request.
	Duplicate bool

	kind   error // kind is the target of errors.Is beside the kind of the Reason.
	cause  error // cause is the error of the context that ended the operation, or of the token function.
	unsent bool  // unsent is set if the coordinator has certainly not started the operation.

	lateStamp bool
	follow    string // follow is as in advice.
}

// Current is the value of a key that did not permit a conditional operation.
type Current struct {
	Absent  bool
	Value   []byte
	Type    string // Type is empty for a string, or else hash, set, zset or list.
	Omitted bool   // Omitted is set if the key has a value that the caller must read separately.
	Version string // Version is empty if the key has no value.
}

func currentOf(m *coordinatorpb.CurrentValue) *Current {
	if m == nil {
		return nil
	}
	c := &Current{
		Absent: m.Absent, Omitted: m.ValueOmitted, Version: strings.Clone(m.Version), Type: strings.Clone(m.Type),
	}
	if !c.Absent && !c.Omitted {
		c.Value = append([]byte{}, m.Value...)
	}
	return c
}

// Error returns the message of the coordinator and the outcome.
func (e *Error) Error() string {
	if e.Is(ErrIndexNotFound) || e.Is(ErrQueryTooCostly) {
		// The message may end with a command, which people copy to the end of the line.
		return e.Reason + ": " + e.Message
	}
	text := e.Message
	if e.Reason != "" {
		text += " (" + e.Reason + ")"
	}
	if e.Outcome != "" {
		text += ", " + string(e.Outcome)
	}
	if e.Attempts > 1 {
		text += fmt.Sprintf(", after %d attempts", e.Attempts)
	}
	return text
}

// Is reports whether target is the kind of the error.
func (e *Error) Is(target error) bool {
	return target == e.kind || (e.Reason != "" && target == kinds[e.Reason])
}

// Unwrap returns the error of a context that ended, here or in the coordinator, or of Options.TokenFunc, or nil.
func (e *Error) Unwrap() error {
	if e.cause == nil && e.Code == codes.DeadlineExceeded {
		return context.DeadlineExceeded
	}
	return e.cause
}

// GRPCStatus returns the gRPC status that the operation would have got as a separate RPC, outside a batch.
func (e *Error) GRPCStatus() *status.Status {
	plain := status.New(e.Code, e.Message)
	if e.Reason == "" && e.Outcome == "" {
		return plain
	}
	info := &errdetails.ErrorInfo{Domain: errorDomain, Reason: e.Reason, Metadata: map[string]string{
		"outcome": string(e.Outcome), "request_id": e.RequestID, "holder": e.Holder,
	}}
	maps.DeleteFunc(info.Metadata, func(_, text string) bool { return text == "" })
	if e.Step != nil {
		info.Metadata["step"] = strconv.Itoa(*e.Step)
	}
	if len(e.Fields) > 0 {
		fields, _ := json.Marshal(e.Fields) // Strings always have an encoding.
		info.Metadata["fields"] = string(fields)
		info.Metadata["key"] = e.Key
	}
	if e.Duplicate {
		info.Metadata["is_duplicate"] = "true"
	}
	details := []protoadapt.MessageV1{info}
	if e.RetryDelay > 0 {
		details = append(details, &errdetails.RetryInfo{RetryDelay: durationpb.New(e.RetryDelay)})
	}
	if c := e.Current; c != nil {
		details = append(details, &coordinatorpb.CurrentValue{
			Absent: c.Absent, Value: c.Value, Type: c.Type, ValueOmitted: c.Omitted, Version: c.Version,
		})
	}
	detailed, err := plain.WithDetails(details...)
	if err != nil {
		return plain
	}
	return detailed
}

const errorDomain = "pairdb"

// errNotFound is shared by all reads of absent keys, and must not be modified.
var errNotFound = &Error{Code: codes.NotFound, Reason: "KEY_NOT_FOUND", Message: ErrKeyNotFound.Error(), Attempts: 1}

// operationError returns the error of one operation of a stream.
func operationError(s *coordinatorpb.OperationStatus) *Error {
	if s.Reason == errNotFound.Reason && s.Outcome == "" {
		return errNotFound
	}
	e := &Error{
		Code:       codes.Code(s.Code),
		Reason:     strings.Clone(s.Reason),
		Message:    strings.Clone(s.Message),
		Outcome:    outcomeOf(s.Outcome),
		RetryDelay: time.Duration(s.RetryDelayMs) * time.Millisecond,
		RequestID:  strings.Clone(s.RequestId),
		Current:    currentOf(s.Current),
		Duplicate:  s.IsDuplicate,
		Key:        strings.Clone(s.Key),
		lateStamp:  s.LateStamp,
	}
	for _, field := range s.Fields {
		e.Fields = append(e.Fields, strings.Clone(field))
	}
	if s.Step != nil {
		e.Step = new(int(*s.Step))
	}
	return e
}

// callError converts the error of an RPC. A write is in doubt unless the error says otherwise.
func callError(err error, mutation bool) *Error {
	s := status.Convert(err)
	e := &Error{Code: s.Code(), Message: s.Message()}
	for _, d := range s.Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			if d.Domain == errorDomain {
				e.Reason = d.Reason
				e.Outcome = outcomeOf(d.Metadata["outcome"])
				e.RequestID = d.Metadata["request_id"]
				e.Holder = d.Metadata["holder"]
				e.Duplicate = d.Metadata["is_duplicate"] == "true"
				e.lateStamp = d.Metadata["late_stamp"] == "true"
				e.follow = d.Metadata["follow"]
				e.Key = d.Metadata["key"]
				_ = json.Unmarshal([]byte(d.Metadata["fields"]), &e.Fields) // Most errors have no fields.
				if step, err := strconv.Atoi(d.Metadata["step"]); err == nil {
					e.Step = &step
				}
			}
		case *coordinatorpb.CurrentValue:
			e.Current = currentOf(d)
		case *errdetails.RetryInfo:
			e.RetryDelay = d.RetryDelay.AsDuration()
		}
	}
	if e.Reason == "" {
		e.interpretProxy(mutation)
	}
	if mutation && e.Outcome == "" {
		e.Outcome = InDoubt
	}
	if e.Reason == "" {
		switch e.Code {
		case codes.Unavailable:
			e.kind = ErrUnavailable
		case codes.DeadlineExceeded:
			e.kind = ErrDeadlineExceeded
		case codes.Canceled:
			e.cause = context.Canceled
		}
	}
	return e
}

func outcomeOf(s string) Outcome {
	switch s {
	case string(NotApplied):
		return NotApplied
	case string(InDoubt):
		return InDoubt
	}
	return ""
}

// lost returns the error of an operation whose stream ended without a response.
// begun is false if the coordinator has certainly not started the operation.
func lost(mutation, begun bool, message string) *Error {
	return &Error{
		Code: codes.Unavailable, Message: message, Outcome: unanswered(mutation, begun),
		kind: ErrUnavailable, unsent: !begun,
	}
}

// unanswered returns the outcome of an operation without a response. A read has none.
func unanswered(mutation, sent bool) Outcome {
	switch {
	case !mutation:
		return ""
	case sent:
		return InDoubt
	}
	return NotApplied
}

// avoidedError returns the error of an operation that gave up on a coordinator that is silent or has no quorum.
func avoidedError(mutation, sent bool) *Error { return lost(mutation, sent, errAvoided.Error()) }

// isolated reports whether the coordinator could not reach a quorum or the metadata store. Another coordinator might.
func (e *Error) isolated() bool {
	return e.Reason == "QUORUM_NOT_REACHED" || e.Reason == "METADATA_UNAVAILABLE"
}

// unsentBy returns a connection's error as the error of a call that was not sent.
func (e *Error) unsentBy(c *call) *Error {
	failed := *e
	if c.mutates() {
		failed.Outcome = NotApplied
	}
	return &failed
}

// timedOut returns the error of an operation without a response in time.
func timedOut(mutation, sent bool, cause error) *Error {
	e := &Error{
		Code: codes.DeadlineExceeded, Message: "timed out waiting for a response",
		Outcome: unanswered(mutation, sent), kind: ErrDeadlineExceeded, cause: cause,
	}
	if errors.Is(cause, context.Canceled) {
		e.Code = codes.Canceled
		e.Message = "canceled by the caller"
		e.kind = nil
	}
	return e
}

// invalid returns the ErrInvalidRequest for an operation that the client rejects without sending.
func invalid(mutation bool, text string) *Error {
	return &Error{
		Code: codes.InvalidArgument, Reason: "INVALID_REQUEST", Message: ErrInvalidRequest.Error() + ": " + text,
		Outcome: unanswered(mutation, false),
	}
}

// recordNotKept returns the ErrRecordNotKept for a key.
func recordNotKept(key string) *Error {
	return &Error{
		Code: codes.OutOfRange, Reason: "RECORD_NOT_KEPT", Outcome: Applied, Key: key, Duplicate: true,
		Message: fmt.Sprintf("an earlier attempt has patched %q, but the result was too large to be remembered", key),
	}
}

// closed returns the error of an operation that Close has ended.
func closed(mutation, sent bool) *Error {
	e := lost(mutation, sent, "the client was closed")
	e.Code = codes.Canceled
	e.kind = ErrClosed
	return e
}

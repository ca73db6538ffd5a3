package protocol

import (
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Machine is the state machine of an operation. Its caller, the driver, passes in events and does the I/O in Effects.
//
// A driver reuses the memory of machines, so a machine is constructed in place: the driver assigns NewReplicaPlan to
// the plan of a zero machine, calls Place, and then calls the machine's Prepare with the deadline at
// which the operation fails. Once the machine has responded, the machine's method Response returns the result.
type Machine interface {
	// Plan returns the operation's key and the key's replicas, which the caller fills in.
	Plan() *ReplicaPlan
	// Start adds the operation's first calls to fx.
	Start(now Instant, fx *Effects)
	// Restart continues with the replicas of a newer ring, which the caller has already put into Plan().
	Restart(now Instant, fx *Effects)
	// Reply processes the response of replica Plan().Targets[i] to a call of phase p.
	Reply(p Phase, i int, resp Response, now Instant, fx *Effects)
	// WakeAt returns when Wake must be called next.
	WakeAt() Instant
	// Wake tells the state machine that time has passed. An early call, before the time from WakeAt, is allowed.
	Wake(now Instant, fx *Effects)
	// Responded reports whether the result is known. Calls may still be in flight.
	Responded() bool
	// Cancel ends the operation with an error, because the caller cannot continue the operation.
	Cancel(err error, fx *Effects)

	// outgoing returns the version, or the Paxos ballot, that the operation sends to replicas in phase p.
	outgoing(p Phase) *coord.Version
}

// Recorder is the state machine of an operation that may use an idempotency record.
type Recorder interface {
	// RecordArguments returns the arguments of the idempotency store call in Effects.Store, fixed until the call ends.
	RecordArguments() RecordArguments
	// Recorded processes the result of reserving the idempotency record, assigning its version, or retracting it.
	Recorded(step StoreStep, record coord.IdempotencyRecord, err error, now Instant, fx *Effects)
}

// RecordArguments are the arguments of the actions on an idempotency record (see StoreStep).
type RecordArguments struct {
	Fingerprint coord.Fingerprint
	Attempt     coord.AttemptID
	Version     coord.Head
	Response    []byte
	Level       coord.Level
	// Blind is set if StepReserve need not look for a record, because StepAssignVersion follows and returns it.
	Blind bool
}

// Response is a replica's response to a call. The fields up to Err are copies of the results in coord.Call.
type Response struct {
	Held         *coord.Version
	Valued       bool
	Omitted      bool
	Admitted     bool
	Age          time.Duration
	LowWaterMark int64
	Undecided    int64
	Priority     coord.Priority // Priority is the claim on the key of the oldest request that waits for the key.
	Promise      coord.PromiseState
	Reports      []coord.KeyReport
	Declined     []int
	Err          error
	Key          string       // Key is the key of the call.
	Sent         coord.Ballot // Sent is the ballot of the version that the call carried.
}

// ResponseTo returns the response in a finished call. The response refers to the call's memory.
func ResponseTo(call *coord.Call) Response {
	return Response{
		Held:         &call.Held,
		Valued:       call.Valued,
		Omitted:      call.Omitted,
		Admitted:     call.Admitted,
		Age:          call.Age,
		LowWaterMark: call.LowWaterMark,
		Undecided:    call.Undecided,
		Priority:     call.OldestPriority,
		Promise:      call.Promise,
		Reports:      call.Reports,
		Declined:     call.Declined,
		Err:          call.Err,
		Key:          call.Key,
		Sent:         call.Version.Ballot(),
	}
}

// NewerEpoch returns the replica's epoch if err says that a call had a lower epoch, and otherwise 0.
func NewerEpoch(err error) uint64 {
	if stale, ok := errors.AsType[*coord.StaleRingError](err); ok {
		return stale.Epoch
	}
	return 0
}

// OverduePromise returns the key on which a finished call has met a multi-key promise that needs a recovery, if any,
// and the coord.PromisedKeys.Timestamp of that promise.
func OverduePromise(call *coord.Call) (key coord.RoundKey, timestamp int64, ok bool) {
	key = coord.RoundKey{Token: call.Token, Key: call.Key}
	if call.Err == nil {
		return key, call.Promised, call.Promise == coord.PromiseOverdue
	}

	refusal, ok := errors.AsType[*coord.PreemptedError](call.Err)
	switch {
	case !ok || !refusal.Overdue:
		return key, 0, false
	case call.Round == nil:
		return key, refusal.Above, true
	case call.Round.Recovers || refusal.KeyIndex < 0 || refusal.KeyIndex >= len(call.Round.Keys):
		return key, 0, false // A recovery deals with such a promise itself.
	}
	named := &call.Round.Keys[refusal.KeyIndex]
	return coord.RoundKey{Token: named.Token, Key: named.Key}, refusal.Above, true
}

// Environment is what the operations of one coordinator share. An Environment is safe for concurrent use.
type Environment struct {
	hlc    *HLC
	hedges *hedgeBudget
}

// NewEnvironment returns an Environment that starts with an allowance of that many hedged calls, at most MaxHedges.
func NewEnvironment(hlc *HLC, hedges int) Environment {
	return Environment{hlc: hlc, hedges: newHedgeBudget(hedges)}
}

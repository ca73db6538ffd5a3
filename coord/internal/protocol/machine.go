package protocol

import (
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Machine is the state machine of an operation. It does no I/O. Its methods take events
// and return effects.
//
// A driver reuses the memory of machines, so they are constructed in place: it assigns
// NewReplicaPlan to the plan of a zero Write, Read or Update, calls Place, and then the
// machine's Prepare with the deadline at which the operation fails. Once the machine
// has responded, its method Response returns the result.
type Machine interface {
	// Plan returns the key and its replicas, which the driver fills in.
	Plan() *ReplicaPlan
	// Start requests the first calls.
	Start(now Instant, fx *Effects)
	// Restart continues with the replicas of a newer ring, which are already in the
	// replica plan.
	Restart(now Instant, fx *Effects)
	// Reply processes the response of target i to a call of a phase.
	Reply(p Phase, i int, a Response, now Instant, fx *Effects)
	// WakeAt returns when Wake must be called next.
	WakeAt() Instant
	// Wake tells the machine that time has passed. It may be called early.
	Wake(now Instant, fx *Effects)
	// Responded reports whether the result is known. Calls may still be in flight.
	Responded() bool
	// Cancel ends the operation with an error, because nobody can continue it.
	Cancel(err error, fx *Effects)

	// outgoing returns the version that a call of a phase carries.
	outgoing(p Phase) *coord.Version
}

// Recorder is a machine that may use an idempotency record.
type Recorder interface {
	// RecordArguments returns the arguments of a step. They do not change during it.
	RecordArguments() RecordArguments
	// Recorded processes the result of a step to reserve, assign or retract a record.
	Recorded(step StoreStep, record coord.IdempotencyRecord, err error, now Instant, fx *Effects)
}

// RecordArguments are the arguments of steps on an idempotency record.
type RecordArguments struct {
	Fingerprint coord.Fingerprint
	Attempt     coord.AttemptID
	Version     coord.Head
	Response    []byte
	Level       coord.Level
}

// Response is a replica's response to a call.
type Response struct {
	Held         *coord.Version
	Valued       bool           // see coord.Call.Valued
	Age          time.Duration  // see coord.Call.Age
	LowWaterMark int64          // see coord.Call.LowWaterMark
	Undecided    int64          // see coord.Call.Undecided
	Priority     coord.Priority // see coord.Call.OldestPriority
	Err          error
	Sent         coord.Ballot // of the version in the call
}

// ResponseTo returns the response in a finished call. It refers to the call.
func ResponseTo(call *coord.Call) Response {
	return Response{&call.Held, call.Valued, call.Age, call.LowWaterMark, call.Undecided, call.OldestPriority, call.Err, call.Version.Ballot()}
}

// NewerEpoch returns the epoch of a replica that rejected a call because its
// epoch was lower. It returns 0 for every other error and for nil.
func NewerEpoch(err error) uint64 {
	if err == nil {
		return 0 // avoids an allocation
	}
	stale := (*coord.StaleRingError)(nil)
	if !errors.As(err, &stale) {
		return 0
	}
	return stale.Epoch
}

// Environment is what the machines of one coordinator share. It is safe for
// concurrent use.
type Environment struct {
	hlc    *HLC
	hedges *hedgeBudget
}

// NewEnvironment returns an environment with at most MaxHedges hedges saved up.
func NewEnvironment(hlc *HLC, hedges int) Environment {
	return Environment{hlc: hlc, hedges: newHedgeBudget(hedges)}
}

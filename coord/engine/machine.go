package engine

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// machine is the state machine of an operation. It does no I/O. Its methods take events
// and return effects.
type machine interface {
	common() *subject
	start(now instant, fx *effects)
	// restart continues with the replicas of a newer ring, which are already in the
	// subject.
	restart(now instant, fx *effects)
	// reply processes the answer of target i to a call of a phase.
	reply(p phase, i int, a answer, now instant, fx *effects)
	// wakeAt returns when wake must be called next.
	wakeAt() instant
	wake(now instant, fx *effects)
	// answered reports whether the result is known. Calls may still be in flight.
	answered() bool
	// cancel ends the operation with an error, because nobody can continue it.
	cancel(err error, fx *effects)
	// outgoing returns the version that a call of a phase carries.
	outgoing(p phase) *coord.Version
}

// recorder is a machine that may use an idempotency record.
type recorder interface {
	// recordArguments returns the arguments of a step. They do not change during it.
	recordArguments() recordArguments
	// recorded processes the result of a step to reserve, mint or retract a record.
	recorded(step storeStep, record coord.IdempotencyRecord, err error, now instant, fx *effects)
}

// recordArguments are the arguments of steps on an idempotency record.
type recordArguments struct {
	print   coord.Fingerprint
	attempt coord.AttemptID
	version coord.Head
	answer  []byte
	level   coord.Level
}

// answer is what a replica has answered to a call.
type answer struct {
	held   *coord.Version
	valued bool          // see coord.Call.Valued
	age    time.Duration // see coord.Call.Age
	floor  int64         // see coord.Call.Floor
	err    error
	sent   coord.Ballot // of the version in the call
}

func answerTo(call *coord.Call) answer {
	return answer{&call.Held, call.Valued, call.Age, call.LowWaterMark, call.Err, call.Version.Ballot()}
}

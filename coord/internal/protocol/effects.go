package protocol

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Phase is the part of an operation that a call belongs to.
type Phase uint8

const (
	PhaseClocks  Phase = iota + 1 // a write asks what replicas hold
	PhaseSend                     // a write sends its version
	phaseRead                     // a read asks for versions
	phaseFetch                    // a read asks for the value of the highest version
	PhaseRepair                   // a read writes the highest version back
	PhasePrepare                  // a round asks for the promise of its ballot
	phaseFound                    // a round asks for the value that it found
	PhasePropose                  // a round proposes a version
	phaseRelease                  // a round gives up its ballot
)

func (p Phase) String() string {
	return [...]string{"none", "clocks", "send", "read", "fetch", "repair", "prepare", "found", "propose", "release"}[p]
}

// Send is a call to make. For an apply, the version is the operation's own.
type Send struct {
	Kind   coord.CallKind
	Intent coord.Intent
	Phase  Phase
	Target uint8
	Hedge  bool // in addition to the calls that the operation needs
}

// StoreStep is a step on the idempotency record of an operation.
type StoreStep uint8

const (
	NoStep StoreStep = iota
	StepReserve
	StepAssignVersion
	StepComplete
	StepRelease
	StepRetract
)

func (s StoreStep) String() string {
	return [...]string{"none", "reserve", "mint", "complete", "release", "retract"}[s]
}

// Effects are what an operation must do after an event. An event causes at
// most one store step and two calls per target.
type Effects struct {
	Sends   [2 * MaxTargets]Send
	N       int
	Store   StoreStep
	Respond bool // the operation's result is known
	// Missed are targets that need a hint for a version. Committed is set if a quorum has
	// accepted it.
	Missed    Set
	Version   *coord.Version
	Committed bool
	Hold      time.Duration // how long a replica keeps a prepared key for this operation
}

// Reset clears the effects for the next event.
func (fx *Effects) Reset() {
	fx.N, fx.Store, fx.Respond, fx.Missed, fx.Version, fx.Hold = 0, NoStep, false, 0, nil, 0
}

func (fx *Effects) call(kind coord.CallKind, intent coord.Intent, phase Phase, target int) {
	fx.Sends[fx.N] = Send{Kind: kind, Intent: intent, Phase: phase, Target: uint8(target)}
	fx.N++
}

// hedged marks the last call as a hedge.
func (fx *Effects) hedged() { fx.Sends[fx.N-1].Hedge = true }

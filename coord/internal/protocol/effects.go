package protocol

import (
	"iter"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Phase is the part of an operation that a call belongs to.
type Phase uint8

const (
	PhaseClocks  Phase = iota + 1 // A write asks which versions the replicas hold.
	PhaseSend                     // A write sends the new version.
	phaseRead                     // A read asks for versions.
	phaseFetch                    // A read asks for the value of the highest version.
	PhaseRepair                   // A read writes the highest version back.
	PhasePrepare                  // A Paxos round asks replicas to promise its ballot.
	phaseFound                    // A Paxos round asks for the value of the highest version.
	PhasePropose                  // A Paxos round proposes a version.
	phaseRelease                  // A Paxos round gives up its ballot.
)

// isPaxos reports whether the phase belongs to a Paxos round.
func (p Phase) isPaxos() bool { return p >= PhasePrepare }

func (p Phase) String() string {
	return [...]string{"none", "clocks", "send", "read", "fetch", "repair", "prepare", "found", "propose", "release"}[p]
}

// Send is a call to a replica that an operation's state machine asks its caller to make (see Effects.FillCall).
type Send struct {
	kind   coord.CallKind
	intent coord.Intent
	Phase  Phase
	Target uint8
	Hedge  bool // Hedge marks an extra call that is made because another replica is slow.
}

// StoreStep is an action on an operation's idempotency record, such as reserving or completing the record.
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
	return [...]string{"none", "reserve", "assign", "complete", "release", "retract"}[s]
}

// Effects are the I/O that a state machine asks its caller to do after an event: at most one action on the
// idempotency record, and two calls per replica.
type Effects struct {
	sends   [2 * MaxTargets]Send
	n       int // n is the number of sends.
	Store   StoreStep
	Respond bool // Respond is set if the operation's result is now known.
	// Prepared is set if a MultiKey now waits for its caller to commit or release.
	Prepared bool

	// missed are the replicas that lack fx.version, or else the versions of fx.keys, and need hints. committed is set
	// if a quorum has what they lack.
	missed    Set
	version   *coord.Version
	keys      []coord.RoundKey
	committed bool

	hold    time.Duration // hold is how long a replica that promises the Paxos ballot being sent rejects other ballots.
	repeats bool          // repeats marks a Paxos prepare that will not lead to a change of the key.

	asks coord.NamedVersion // asks is the question that a Paxos prepare carries, or zero.
}

// Sends returns the calls to replicas that the state machine asks for. The slice is valid until Reset.
func (fx *Effects) Sends() []Send { return fx.sends[:fx.n] }

// FillCall fills a zero call with the request s of the state machine m. FillCall must be called before the next
// event of m. The result reports whether the call carries a version or a ballot, and so can change the replica.
func (fx *Effects) FillCall(call *coord.Call, m Machine, s Send) (mutates bool) {
	plan := m.Plan()
	call.Kind = s.kind
	call.Intent = s.intent
	call.Keyspace = plan.keyspace
	call.Key = plan.key
	call.Token = plan.token
	call.Epoch = plan.Epoch
	if multi, ok := m.(*MultiKey); ok {
		return multi.fillCall(call, s)
	}
	if gathering, ok := m.(*Gathering); ok {
		call.Round = gathering.roundOf(s.Phase)
		call.Key = call.Round.Keys[0].Key
		call.Token = call.Round.Keys[0].Token
		return s.kind == coord.CallApplyKeys
	}

	mutates = s.kind == coord.CallApply || s.kind == coord.CallPrepare || s.kind == coord.CallRelease
	if !mutates {
		// A read may claim the key, so that requests which began later wait.
		call.Priority = plan.priority
		call.Hold = plan.priorityFor
		if s.kind == coord.CallRead {
			call.MaxValue = plan.maxValueIn(s.Phase)
		}
		return false
	}

	call.Version = *m.outgoing(s.Phase)
	call.Hold = fx.hold
	call.Repeats = fx.repeats
	if s.kind == coord.CallPrepare {
		call.Asks = fx.asks
	}
	// Reads and deletions must work on a full disk, and may need a write-back or a proposal to do so.
	if s.Phase == PhaseRepair || s.Phase == PhasePropose {
		call.Reserve = reserveFor(m, s.Phase)
	}
	return true
}

// Hints yields the index in plan.Targets of each replica that has missed a version, and the hint for that replica.
// The caller sets Hint.Since. Hints must be called before the state machine's next event.
func (fx *Effects) Hints(plan *ReplicaPlan) iter.Seq2[int, coord.Hint] {
	return func(yield func(int, coord.Hint) bool) {
		if fx.missed == 0 {
			return
		}
		keys := fx.keys
		if keys == nil {
			keys = []coord.RoundKey{{Token: plan.token, Key: plan.key, Version: *fx.version}}
		}

		for left := fx.missed; left != 0; left = left.without(left.first()) {
			for _, k := range keys {
				hint := coord.Hint{
					Node: plan.Targets[left.first()].Node, Keyspace: plan.keyspace, Key: k.Key, Token: k.Token,
					Version: k.Version, Committed: fx.committed,
				}
				if k.Version.Exists() && !yield(left.first(), hint) {
					return
				}
			}
		}
	}
}

// Reset empties fx, so that fx can collect what the state machine asks for after its next event.
func (fx *Effects) Reset() {
	fx.n = 0
	fx.Store = NoStep
	fx.Respond = false
	fx.Prepared = false
	fx.missed = 0
	fx.version = nil
	fx.keys = nil
	fx.hold = 0
	fx.repeats = false
	fx.asks = coord.NamedVersion{}
}

func (fx *Effects) call(kind coord.CallKind, intent coord.Intent, phase Phase, target int) {
	fx.sends[fx.n] = Send{kind: kind, intent: intent, Phase: phase, Target: uint8(target)}
	fx.n++
}

// markHedge marks the call last added to fx as an extra call, made because another replica is slow.
func (fx *Effects) markHedge() { fx.sends[fx.n-1].Hedge = true }

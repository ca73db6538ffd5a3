package command

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// Func is what a command does to one key. It must be pure, because it may run several times.
type Func func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply)

// Task is a parsed command.
type Task struct {
	Reply resp.Reply // valid if the task has no steps, or when it has run
	Steps []Step
	// Invalid is set if the arguments are wrong or ask for something unsupported.
	Invalid bool
	// Refused is set if they are so wrong that a MULTI block with the command must not run.
	Refused bool
	// LongKey is set if the task is refused because a key exceeds coord.MaxKeyBytes.
	LongKey bool
	// Memory is how many bytes the task may allocate beyond its arguments and the values of its keys.
	Memory int
	// Retains is how many bytes the task keeps in memory apart from its arguments.
	Retains int
	// Join combines the replies of the steps. It is nil if there is only one step.
	Join func(replies []resp.Reply) resp.Reply
	// Serial replaces Steps in a command that needs more than the values of keys.
	// It runs after all earlier commands. Such a command has the flag NoScript, except for KEYS and SCAN.
	Serial func(Keyspace) resp.Reply
	// Guard, unless it is nil, is called when the earlier commands on the same keys have ended. If it
	// returns a reply, the steps do not run.
	Guard func() *resp.Reply
}

// Step is the part of a command that concerns one key.
type Step struct {
	Key      string          // a stored key
	Run      Func            // only Apply calls it
	Type     coord.ValueType // of the values that Run finds and stores; the zero Type is a string
	Other    OtherType       // what happens if the key holds another type
	ReadOnly bool            // Run changes nothing
	Write    *BlindWrite     // if not nil, it is equivalent to Run and needs no consensus
	Deletes  bool            // Run does not need the value
	Frees    bool            // Run stores no more than the key has, so a full quota permits it
	Value    []byte          // that Run may store, if the client has sent one
	Bytes    int             // of other values that the client has sent
	Joint    *Joint          // replaces all of the above if the step needs several keys at once; Key is one of them
	Script   *Script         // nil unless the step runs a script or a MULTI block
	whole    bool            // Run is a Joint on one key, which chooses the type itself

	Reply resp.Reply // valid when the step has run
}

// Script is the part of a step whose keys and cost are known only when it runs.
type Script struct {
	Keys  []string // that it may touch, so it runs in order with other commands on them
	Alone bool     // it runs in order with all other commands
	// Divisible is set for a block without scripts, whose commands a client could send as a pipeline.
	Divisible bool
	// Transaction replaces the function of the step's Joint. Expected is as in coord.TransactionRequest.
	Transaction coord.TransactionFunc
	Expected    func(key string) bool
	// Ended gets the reply, and whether the operation has failed. If it returns a step, that runs instead.
	Ended func(reply resp.Reply, failed bool) *Step
}

// OtherType is what a step does with a value that does not have its type.
type OtherType uint8

const (
	RefuseOther   OtherType = iota // the reply is WrongTypeError
	PreserveOther                  // Run gets the value, and what it stores keeps that type
	ReplaceOther                   // Run gets the value, and what it stores has the type of the step
)

// Apply runs the function of the step. It checks the type of what was found, and sets that of what is stored.
func (s *Step) Apply(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
	stored := s.Type
	if found.Exists && found.Type != s.Type {
		switch s.Other {
		case RefuseOther:
			return Keep(resp.Error(WrongTypeError))
		case PreserveOther:
			stored = found.Type
		case ReplaceOther:
		}
	}
	change, reply := s.Run(found, now)
	if change.Kind == coord.MutationSet && !s.whole {
		change.Type = stored
	}
	return change, reply
}

// BlindWrite is a write that does not depend on the current value.
type BlindWrite struct {
	Value []byte
	TTL   time.Duration // 0: the value does not expire
}

// Rejected returns the task of an invalid command, which only replies with an error.
func Rejected(text string) Task { return Task{Reply: resp.Error(text), Invalid: true} }

// Refused is Rejected for a command that also discards its MULTI block.
func Refused(text string) Task { return Task{Reply: resp.Error(text), Invalid: true, Refused: true} }

// Replied returns a task that only replies.
func Replied(r resp.Reply) Task { return Task{Reply: r} }

// OnKey returns a task for a single key.
func OnKey(s Step) Task { return Task{Steps: []Step{s}} }

// Result combines the replies of the steps. The first error takes precedence.
func (t *Task) Result(replies []resp.Reply) resp.Reply {
	for i := range replies {
		if replies[i].IsError() {
			return replies[i]
		}
	}
	if t.Join == nil {
		return replies[0]
	}
	return t.Join(replies)
}

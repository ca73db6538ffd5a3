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
	// Join combines the replies of the steps. It is nil if there is only one step.
	Join func(replies []resp.Reply) resp.Reply
	// Serial replaces Steps in a command that needs more than the values of keys.
	// It runs after all earlier commands.
	Serial func() resp.Reply
	// Guard, unless it is nil, is called when the earlier commands on the same keys have ended. If it
	// returns a reply, the steps do not run.
	Guard func() *resp.Reply
}

// Step is the part of a command that concerns one key.
type Step struct {
	Key      string
	Run      Func
	ReadOnly bool        // Run changes nothing
	Write    *BlindWrite // if not nil, it is equivalent to Run and needs no consensus
	Deletes  bool        // Run does not need the value
	Frees    bool        // Run stores no more than the key has, so a full quota permits it
	Value    []byte      // that Run may store, if the client has sent one
	Joint    *Joint      // replaces all of the above if the step needs several keys at once; Key is one of them

	Reply resp.Reply // valid when the step has run
}

// BlindWrite is a write that does not depend on the current value.
type BlindWrite struct {
	Value []byte
	TTL   time.Duration // 0: the value does not expire
}

// Rejected returns the task of an invalid command, which only replies with an error.
func Rejected(text string) Task { return Task{Reply: resp.Error(text), Invalid: true} }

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

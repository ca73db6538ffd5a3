package command

import "github.com/pairdb/coordinator/rpc/redis/internal/resp"

// Task is a parsed command. A task has either Steps, a Serial function, or only a Reply.
type Task struct {
	Reply resp.Reply // Reply is valid at once if there is nothing to run, and otherwise after the run.
	Fault Fault
	Steps []Step
	// Join combines the replies of the steps. Join may be nil if there is only one step.
	Join func(replies []resp.Reply) resp.Reply
	// Guard, if set, is called after the earlier commands on the same keys have ended. If Guard
	// returns a reply, the steps do not run.
	Guard func() *resp.Reply
	// Serial runs a command that lists keys, after all earlier commands have ended.
	// Such a command has the flag NoScript, except for KEYS and SCAN.
	Serial func(Keyspace) resp.Reply
	// Memory is how many bytes the task may allocate beyond the arguments and the values of the keys.
	Memory int
	// Retains is how many bytes the task keeps in memory apart from the arguments.
	Retains int
}

// Fault says why a command could not be parsed. Each fault also has the effects of the lower faults.
type Fault uint8

const (
	NoFault       Fault = iota
	ArgumentFault       // The arguments are wrong or unsupported.
	MultiFault          // A MULTI block with the command must not run.
	LongKeyFault        // A key exceeds coord.MaxKeyBytes, which ends a script.
)

// Step is one operation of a command.
type Step struct {
	Key string // Key is a stored key. If Op has several keys, Key is the first.
	Op  Op
}

// Conflicts returns the keys, besides s.Key, on which no other command of the connection may run at the same time.
// If alone is set, no other command may run at all.
func (s *Step) Conflicts() (keys []string, alone bool) {
	switch op := s.Op.(type) {
	case *MultiKey:
		return op.Keys(), false
	case *Script:
		return op.Keys, op.Alone
	}
	return nil, false
}

// BadArguments returns the task of an invalid command, which only replies with an error.
func BadArguments(text string) Task { return Task{Reply: resp.Error(text), Fault: ArgumentFault} }

// AbortsMulti is like BadArguments, but the command also makes the enclosing MULTI block fail.
func AbortsMulti(text string) Task { return Task{Reply: resp.Error(text), Fault: MultiFault} }

// Replied returns a task that only replies.
func Replied(r resp.Reply) Task { return Task{Reply: r} }

// OnKey returns a task with a single step.
func OnKey[K string | []byte](key K, op Op) Task { return Task{Steps: []Step{{string(key), op}}} }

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

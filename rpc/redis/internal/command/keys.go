package command

import (
	"bytes"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

func keyCommands() []Command {
	return []Command{
		{Name: "del", Arity: -2, Keys: allKeys(), Flags: Write, Parser: parseDelete},
		{Name: "unlink", Arity: -2, Keys: allKeys(), Flags: Write, Parser: parseDelete},
		{Name: "delifeq", Arity: 3, Keys: oneKey(), Flags: Write, Parser: parseDeleteIfEqual},
		{Name: "exists", Arity: -2, Keys: allKeys(), Flags: ReadOnly, Parser: parseExists},
		{Name: "touch", Arity: -2, Keys: allKeys(), Flags: ReadOnly, Parser: parseExists},
		{Name: "type", Arity: 2, Keys: oneKey(), Flags: ReadOnly, Parser: inspecting(typeOf)},
		{Name: "rename", Arity: 3, Keys: twoKeys(), Flags: Write, Parser: parseRename},
		{Name: "renamenx", Arity: 3, Keys: twoKeys(), Flags: Write, Parser: parseRename},
		{Name: "copy", Arity: -3, Keys: twoKeys(), Flags: Write, Parser: parseCopy},
	}
}

// inspecting is the parser of a command that reads its one argument, a key of any type.
func inspecting(run Func) Parser {
	return keyOnly(Step{Run: run, ReadOnly: true, Other: PreserveOther})
}

// each makes a step of each key.
func each(keys [][]byte, run Func, readOnly bool) []Step {
	steps := make([]Step, len(keys))
	for i, key := range keys {
		steps[i] = Step{Key: string(key), Run: run, ReadOnly: readOnly, Other: PreserveOther}
	}
	return steps
}

// sum adds up the replies of the steps.
func sum(replies []resp.Reply) resp.Reply {
	total := int64(0)
	for i := range replies {
		total += replies[i].Int()
	}
	return resp.Integer(total)
}

func remove(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
	if !found.Exists {
		return Keep(resp.Integer(0))
	}
	return drop(resp.Integer(1))
}

// parseDelete is the parser of DEL and UNLINK.
func parseDelete(_ Env, args [][]byte) Task {
	t := Task{Steps: each(args[1:], remove, false), Join: sum}
	for i := range t.Steps {
		t.Steps[i].Deletes = true
	}
	return t
}

func parseDeleteIfEqual(env Env, args [][]byte) Task {
	return OnKey(Step{Key: string(args[1]), Frees: true, Run: deleteIfEqual(env.Own(args[2]), 0)})
}

// deleteIfEqual deletes the key if it has a value. Absent is the reply if there is none.
func deleteIfEqual(value []byte, absent int64) Func {
	return func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
		switch {
		case !found.Exists:
			return Keep(resp.Integer(absent))
		case !bytes.Equal(found.Value, value):
			return Keep(resp.Integer(0))
		}
		return drop(resp.Integer(1))
	}
}

// parseExists is the parser of EXISTS and TOUCH.
func parseExists(_ Env, args [][]byte) Task {
	return Task{Join: sum, Steps: each(args[1:], func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
		return Keep(resp.Boolean(found.Exists))
	}, true)}
}

func typeOf(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
	if !found.Exists {
		return Keep(resp.Status("none"))
	}
	return Keep(resp.Status(found.Type.String()))
}

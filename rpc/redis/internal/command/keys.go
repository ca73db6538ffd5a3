package command

import (
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

func keyCommands() []Command {
	return []Command{
		allKeys().writes("del", -2, parseDelete).Except(divisibleWrite),
		allKeys().writes("unlink", -2, parseDelete).Except(divisibleWrite),
		allKeys().reads("exists", -2, parseExists).Except(divisibleRead),
		allKeys().reads("touch", -2, parseExists).Except(divisibleRead),
		oneKey().reads("type", 2, inspecting(typeOf)),
		twoKeys().writes("rename", 3, parseRename),
		twoKeys().writes("renamenx", 3, parseRename),
		twoKeys().writes("copy", -3, parseCopy),
		oneKey().writes("move", 3, parseMove),
	}
}

// inspecting returns the parser of a command that reads a single key of any type.
func inspecting(run Func) Parser {
	return keyOnly(&Read{Run: run, Other: PreserveOther})
}

// each applies op to each of the keys.
func each(keys [][]byte, op Op) []Step {
	steps := make([]Step, len(keys))
	for i, key := range keys {
		steps[i] = Step{string(key), op}
	}
	return steps
}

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
	steps := each(args[1:], &Update{Run: remove, Other: PreserveOther, Deletes: true})
	return Task{Steps: steps, Join: sum, Divisible: true}
}

// parseExists is the parser of EXISTS and TOUCH.
func parseExists(_ Env, args [][]byte) Task {
	return Task{Join: sum, Divisible: true, Steps: each(args[1:], &Read{Other: PreserveOther,
		Run: func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
			return Keep(resp.Boolean(found.Exists))
		}})}
}

func typeOf(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
	if !found.Exists {
		return Keep(resp.Status("none"))
	}
	return Keep(resp.Status(found.Type.String()))
}

// parseRename is the parser of RENAME and RENAMENX.
func parseRename(_ Env, args [][]byte) Task {
	onlyNew := len(args[0]) == len("renamenx")
	return rename(string(args[1]), string(args[2]), onlyNew, resp.Error("ERR no such key"))
}

// rename returns a command that moves a value to another key. If there is no value, the reply is ifAbsent.
func rename(from, to string, onlyNew bool, ifAbsent resp.Reply) Task {
	m := MultiKey{Writes: []string{from, to}, Run: func(keys *Draft) resp.Reply {
		switch {
		case !keys.Get(from).Exists:
			return ifAbsent
		case onlyNew && keys.Get(to).Exists:
			return resp.Integer(0)
		case from != to:
			keys.Copy(from, to)
			keys.Apply(from, coord.Mutation{Kind: coord.MutationDelete})
		}
		if onlyNew {
			return resp.Integer(1)
		}
		return resp.OK()
	}}
	return m.Task()
}

const sameKeyError = "ERR source and destination objects are the same"

func parseCopy(_ Env, args [][]byte) Task {
	from := string(args[1])
	to := string(args[2])
	replace := false
	for i := 3; i < len(args); i++ {
		switch option := strings.ToUpper(string(args[i])); {
		case option == "REPLACE":
			replace = true
		case option == "DB" && i+1 < len(args):
			i++
			db, rejection := parseDatabase(args[i])
			if rejection != "" {
				return BadArguments(rejection)
			}
			to = keyname.Stored(db, ClientKey(to))
		default:
			return BadArguments(SyntaxError)
		}
	}
	if from == to {
		return BadArguments(sameKeyError)
	}
	m := MultiKey{Reads: []string{from}, Writes: []string{to}, Run: func(keys *Draft) resp.Reply {
		if !keys.Get(from).Exists || (!replace && keys.Get(to).Exists) {
			return resp.Integer(0)
		}
		keys.Copy(from, to)
		return resp.Integer(1)
	}}
	return m.Task()
}

func parseMove(_ Env, args [][]byte) Task {
	db, rejection := parseDatabase(args[2])
	if rejection != "" {
		return BadArguments(rejection)
	}
	from := string(args[1])
	to := keyname.Stored(db, ClientKey(from))
	if from == to {
		return BadArguments(sameKeyError)
	}
	return rename(from, to, true, resp.Integer(0))
}

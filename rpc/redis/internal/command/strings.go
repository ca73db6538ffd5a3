package command

import (
	"bytes"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// keyByKey is the note in the documentation of commands such as MGET, which run a separate operation for each key.
const keyByKey = "Outside `MULTI` and scripts, it runs key by key, and is not atomic."

func stringCommands() []Command {
	const digests = "There is no `IFDEQ` or `IFDNE`."
	pairs := Keys{First: 1, Last: -1, Paired: true}
	return []Command{
		{Name: "get", Arity: 2, Keys: oneKey(), Flags: ReadOnly, Parser: keyOnly(&Read{Run: get})},
		{Name: "mget", Arity: -2, Keys: allKeys(), Flags: ReadOnly, Parser: parseMGet, Differs: keyByKey},
		{Name: "getex", Arity: -2, Keys: oneKey(), Flags: Write, Parser: parseGetEX},
		{
			Name: "getdel", Arity: 2, Keys: oneKey(), Flags: Write,
			Parser: keyOnly(&Update{Run: getDel, SkipQuota: true}),
		},
		{Name: "delex", Arity: -2, Keys: oneKey(), Flags: Write, Parser: parseDelEX, Differs: digests},
		{
			Name: "delifeq", Arity: 3, Keys: oneKey(), Flags: Write, Parser: parseDelIfEq,
			Differs: "It is a command of Valkey.",
		},

		{
			Name: "set", Arity: -3, Keys: oneKey(), Flags: Write, Parser: parseSet,
			Differs: digests + " `NX`, `XX`, `IFEQ` and `IFNE` exclude each other in any order.",
		},
		{Name: "setnx", Arity: 3, Keys: oneKey(), Flags: Write, Parser: parseSetNX},
		{Name: "setex", Arity: 4, Keys: oneKey(), Flags: Write, Parser: settingWith("setex", "EX")},
		{Name: "psetex", Arity: 4, Keys: oneKey(), Flags: Write, Parser: settingWith("psetex", "PX")},
		{Name: "getset", Arity: 3, Keys: oneKey(), Flags: Write, Parser: parseGetSet},
		{Name: "mset", Arity: -3, Keys: pairs, Flags: Write, Parser: parseMSet, Differs: keyByKey},
		{Name: "msetnx", Arity: -3, Keys: pairs, Flags: Write, Parser: parseMSetNX},
		{Name: "msetex", Arity: -4, Keys: Keys{Count: 1, Paired: true}, Flags: Write, Parser: parseMSetEX},

		{Name: "strlen", Arity: 2, Keys: oneKey(), Flags: ReadOnly, Parser: keyOnly(&Read{Run: strLen})},
		{Name: "getrange", Arity: 4, Keys: oneKey(), Flags: ReadOnly, Parser: parseGetRange},
		{Name: "substr", Arity: 4, Keys: oneKey(), Flags: ReadOnly, Parser: parseGetRange},
		{Name: "append", Arity: 3, Keys: oneKey(), Flags: Write, Parser: parseAppend},
		{
			Name: "setrange", Arity: 4, Keys: oneKey(), Flags: Write, Parser: parseSetRange,
			Differs: "The string may grow to 10 MiB, and the error says so.",
		},
		{Name: "lcs", Arity: -3, Keys: twoKeys(), Flags: ReadOnly | NotInScripts, Parser: parseLCS,
			Differs: "The product of the two lengths may be at most " + strconv.Itoa(maxLCSCells) + "."},

		{Name: "incr", Arity: 2, Keys: oneKey(), Flags: Write, Parser: keyOnly(&Update{Run: add(1)})},
		{Name: "decr", Arity: 2, Keys: oneKey(), Flags: Write, Parser: keyOnly(&Update{Run: add(-1)})},
		{Name: "incrby", Arity: 3, Keys: oneKey(), Flags: Write, Parser: addingTimes(1)},
		{Name: "decrby", Arity: 3, Keys: oneKey(), Flags: Write, Parser: addingTimes(-1)},
		{Name: "incrbyfloat", Arity: 3, Keys: oneKey(), Flags: Write, Parser: parseIncrByFloat},
		{
			Name: "increx", Arity: -2, Keys: oneKey(), Flags: Write, Parser: parseIncrEX,
			Differs: "If several arguments are wrong, the error may name another one.",
		},
	}
}

// value returns the reply with the string that was found, or null.
func value(found *coord.State) resp.Reply {
	if !found.Exists || found.Type != coord.TypeString {
		return resp.Null()
	}
	return resp.Bulk(found.Value)
}

func get(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) { return Keep(value(found)) }

func parseMGet(_ Env, args [][]byte) Task {
	steps := each(args[1:], &Read{Run: get, Other: PreserveOther})
	return Task{Steps: steps, Join: func(replies []resp.Reply) resp.Reply { return resp.Array(replies...) }}
}

func parseGetEX(_ Env, args [][]byte) Task {
	var option [1]choice
	if _, valid := parseChoices(args[2:], option[:], []string{"EX", "PX", "EXAT", "PXAT", "PERSIST"}); !valid {
		return BadArguments(SyntaxError)
	}
	if option[0].name == "" {
		return OnKey(args[1], &Read{Run: get})
	}
	life, rejection := parseLifetime(option[0], "getex")
	return OnKey(args[1], &Update{SkipQuota: true,
		Run: func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
			next := life.End(found, now)
			switch {
			case found.Exists && rejection != "":
				return Keep(resp.Error(rejection))
			case !found.Exists || next == found.Expires:
				return Keep(value(found))
			}
			return storeUntil(found.Value, next, now, value(found))
		}})
}

func getDel(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
	if !found.Exists {
		return Keep(resp.Null())
	}
	return drop(value(found))
}

func parseDelEX(env Env, args [][]byte) Task {
	if len(args) == 2 {
		return parseDelete(env, args)
	}
	if len(args) != 4 {
		return BadArguments(ArityError("delex"))
	}
	var option [1]choice
	_, valid := parseChoices(args[2:], option[:], []string{"IFEQ", "IFNE"})
	remove, digest := removeIf(conditionOf(env, option[0])), isDigestOption(args[2])
	return OnKey(args[1], &Update{SkipQuota: true, Other: PreserveOther,
		Run: func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
			switch {
			case found.Exists && found.Type != coord.TypeString:
				return Keep(resp.Error("ERR Key should be of string type if conditions are specified"))
			case found.Exists && digest:
				return Keep(noDigests())
			case found.Exists && !valid:
				return Keep(resp.Error("ERR Invalid condition. Use IFEQ or IFNE"))
			}
			return remove(found, now)
		}})
}

func parseDelIfEq(env Env, args [][]byte) Task {
	return OnKey(args[1], &Update{SkipQuota: true, Run: removeIf(conditionOf(env, choice{"IFEQ", args[2]}))})
}

func removeIf(c condition) Func {
	return func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		if !c.holds(found) {
			return Keep(resp.Integer(0))
		}
		return remove(found, now)
	}
}

func strLen(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
	return Keep(resp.Integer(int64(len(found.Value))))
}

// parseGetRange is the parser of GETRANGE and SUBSTR.
func parseGetRange(_ Env, args [][]byte) Task {
	first, validFirst := entry.ParseNumber(args[2])
	last, validLast := entry.ParseNumber(args[3])
	if !validFirst || !validLast {
		return BadArguments(NotIntegerError)
	}
	return OnKey(args[1], &Read{Run: func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
		size := int64(len(found.Value))
		index := func(i int64) int64 {
			if i < 0 {
				return max(size+i, 0)
			}
			return i
		}
		from, to := index(first), min(index(last), size-1)
		if from > to || first < 0 && first > last {
			return Keep(resp.Bulk(nil))
		}
		return Keep(resp.Bulk(bytes.Clone(found.Value[from : to+1]))) // A subslice would keep the whole value in memory.
	}})
}

func parseAppend(env Env, args [][]byte) Task {
	more := env.Own(args[2])
	return OnKey(args[1], &Update{Value: more,
		Run: func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
			if found.Exists && len(more) == 0 {
				return strLen(found, now)
			}
			return overwrite(found, int64(len(found.Value)), more)
		}})
}

func parseSetRange(env Env, args [][]byte) Task {
	offset, valid := entry.ParseNumber(args[2])
	switch {
	case !valid:
		return BadArguments(NotIntegerError)
	case offset < 0:
		return BadArguments("ERR offset is out of range")
	case len(args[3]) == 0:
		return OnKey(args[1], &Read{Run: strLen})
	}
	part := env.Own(args[3])
	t := OnKey(args[1], &Update{Value: part, Run: func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
		return overwrite(found, offset, part)
	}})
	if offset <= coord.MaxValueBytes {
		t.Memory = int(offset)
	}
	return t
}

// overwrite stores a copy of the found string, with part written at offset. Zero bytes fill any gap.
func overwrite(found *coord.State, offset int64, part []byte) (coord.Mutation, resp.Reply) {
	if offset > int64(coord.MaxValueBytes-len(part)) {
		return Keep(resp.Refusal(resp.SizeLimit,
			"string exceeds maximum allowed size ("+strconv.Itoa(coord.MaxValueBytes)+" bytes)"))
	}
	next := make([]byte, max(len(found.Value), int(offset)+len(part)))
	copy(next, found.Value)
	copy(next[offset:], part)
	return store(next, found.Expires, resp.Integer(int64(len(next))))
}

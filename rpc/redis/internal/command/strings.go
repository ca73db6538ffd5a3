package command

import (
	"bytes"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// These are the notes in the documentation of the commands that are Task.Divisible.
const (
	divisibleWrite = "Beyond 2,500 keys, or 32 MiB of their values, it runs key by key, and is not atomic."
	divisibleRead  = "It fails beyond 100,000 keys, 32 MiB of keys and values, or the operations that the " +
		"tenant's rate permits in one timeout."
)

func stringCommands() []Command {
	const digests = "There is no `IFDEQ` or `IFDNE`."
	pairs := Keys{First: 1, Last: -1, Paired: true}
	return []Command{
		oneKey().reads("get", 2, keyOnly(&Read{Run: get})),
		allKeys().reads("mget", -2, parseMGet).Except(divisibleRead),
		oneKey().writes("getex", -2, parseGetEX),
		oneKey().writes("getdel", 2, keyOnly(&Update{Run: getDel, SkipQuota: true})),
		oneKey().writes("delex", -2, parseDelEX).Except(digests),
		oneKey().writes("delifeq", 3, parseDelIfEq).Except("It is a command of Valkey."),

		oneKey().writes("set", -3, parseSet).
			Except(digests + " `NX`, `XX`, `IFEQ` and `IFNE` exclude each other in any order."),
		oneKey().writes("setnx", 3, parseSetNX),
		oneKey().writes("setex", 4, settingWith("setex", "EX")),
		oneKey().writes("psetex", 4, settingWith("psetex", "PX")),
		oneKey().writes("getset", 3, parseGetSet),
		pairs.writes("mset", -3, parseMSet).Except("It may name 2,500 keys, and store 8 MiB."),
		pairs.writes("msetnx", -3, parseMSetNX),
		Keys{Count: 1, Paired: true}.writes("msetex", -4, parseMSetEX),

		oneKey().reads("strlen", 2, keyOnly(&Read{Run: strLen})),
		oneKey().reads("getrange", 4, parseGetRange),
		oneKey().reads("substr", 4, parseGetRange),
		oneKey().writes("append", 3, parseAppend),
		oneKey().writes("setrange", 4, parseSetRange).Except("The string may grow to 10 MiB, and the error says so."),
		{Name: "lcs", Arity: -3, Keys: twoKeys(), Flags: ReadOnly | NotInScripts, Parser: parseLCS,
			Differs: "The product of the two lengths may be at most " + strconv.Itoa(maxLCSCells) + "."},

		oneKey().writes("incr", 2, keyOnly(&Update{Run: add(1)})),
		oneKey().writes("decr", 2, keyOnly(&Update{Run: add(-1)})),
		oneKey().writes("incrby", 3, addingTimes(1)),
		oneKey().writes("decrby", 3, addingTimes(-1)),
		oneKey().writes("incrbyfloat", 3, parseIncrByFloat),
		oneKey().writes("increx", -2, parseIncrEX).
			Except("If several arguments are wrong, the error may name another one."),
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
	join := func(replies []resp.Reply) resp.Reply { return resp.Array(replies...) }
	return Task{Steps: steps, Join: join, Divisible: true}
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
	remove := removeIf(conditionOf(env, option[0]))
	digest := isDigestOption(args[2])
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
	return Keep(resp.Integer(len(found.Value)))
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
		from := index(first)
		to := min(index(last), size-1)
		if from > to || (first < 0 && first > last) {
			return Keep(resp.Bulk(nil))
		}
		// A subslice would keep the whole value in memory.
		return Keep(resp.Bulk(bytes.Clone(found.Value[from : to+1])))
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
	return store(next, found.Expires, resp.Integer(len(next)))
}

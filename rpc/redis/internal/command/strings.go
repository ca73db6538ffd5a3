package command

import (
	"bytes"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

func stringCommands() []Command {
	return []Command{
		{Name: "get", Arity: 2, Keys: oneKey(), Flags: ReadOnly, Parser: keyOnly(Step{Run: get, ReadOnly: true})},
		{Name: "set", Arity: -3, Keys: oneKey(), Flags: Write, Parser: parseSet},
		{Name: "setnx", Arity: 3, Keys: oneKey(), Flags: Write, Parser: parseSetNX},
		{Name: "setex", Arity: 4, Keys: oneKey(), Flags: Write, Parser: parseSetEX},
		{Name: "psetex", Arity: 4, Keys: oneKey(), Flags: Write, Parser: parseSetEX},
		{Name: "getset", Arity: 3, Keys: oneKey(), Flags: Write, Parser: parseGetSet},
		{Name: "getdel", Arity: 2, Keys: oneKey(), Flags: Write, Parser: keyOnly(Step{Run: getDel, Frees: true})},
		{Name: "getex", Arity: -2, Keys: oneKey(), Flags: Write, Parser: parseGetEX},
		{Name: "mget", Arity: -2, Keys: allKeys(), Flags: ReadOnly, Parser: parseMGet},
		{Name: "mset", Arity: -3, Keys: Keys{First: 1, Last: -1, Paired: true}, Flags: Write, Parser: parseMSet},
		{Name: "msetnx", Arity: -3, Keys: Keys{First: 1, Last: -1, Paired: true}, Flags: Write, Parser: parseMSetNX},
		{Name: "strlen", Arity: 2, Keys: oneKey(), Flags: ReadOnly, Parser: keyOnly(Step{Run: strLen, ReadOnly: true})},
		{Name: "append", Arity: 3, Keys: oneKey(), Flags: Write, Parser: parseAppend},
		{Name: "incr", Arity: 2, Keys: oneKey(), Flags: Write, Parser: parseIncrement},
		{Name: "decr", Arity: 2, Keys: oneKey(), Flags: Write, Parser: parseIncrement},
		{Name: "incrby", Arity: 3, Keys: oneKey(), Flags: Write, Parser: parseIncrement},
		{Name: "decrby", Arity: 3, Keys: oneKey(), Flags: Write, Parser: parseIncrement},
	}
}

// value returns the reply with the value that was found.
func value(found *coord.State) resp.Reply {
	if !found.Exists {
		return resp.Null()
	}
	return resp.Bulk(found.Value)
}

func get(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) { return Keep(value(found)) }

func strLen(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
	return Keep(resp.Integer(int64(len(found.Value))))
}

func getDel(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
	if !found.Exists {
		return Keep(resp.Null())
	}
	return drop(resp.Bulk(found.Value))
}

// writing is a command that sets a value, whatever the key holds.
func writing(key string, value []byte, end expiry, reply resp.Reply) Step {
	s := Step{Key: key, Other: ReplaceOther, Run: func(_ *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		return store(value, end.from(now), reply)
	}}
	if end.at == 0 && reply.IsStatus() {
		s.Write = &BlindWrite{value, end.after}
	}
	return s
}

// setOptions are the options of SET.
type setOptions struct {
	absent, present, old, keepTTL bool
	equal                         []byte // nil: any value
	end                           expiry
}

func parseSet(env Env, args [][]byte) Task {
	var o setOptions
	var unit string
	var end []byte
	ends := 0
	for i := 3; i < len(args); i++ {
		option := strings.ToUpper(string(args[i]))
		switch option {
		case "NX":
			o.absent = true
		case "XX":
			o.present = true
		case "GET":
			o.old = true
		case "KEEPTTL":
			o.keepTTL = true
			ends++
		case "EX", "PX", "EXAT", "PXAT", "IFEQ":
			if i++; i == len(args) {
				return Rejected(SyntaxError)
			}
			if option == "IFEQ" {
				o.equal = append([]byte{}, args[i]...)
				continue
			}
			ends++
			unit, end = option, args[i]
		default:
			return Rejected(SyntaxError)
		}
	}
	if ends > 1 || o.absent && o.present || o.equal != nil && (o.absent || o.present) {
		return Rejected(SyntaxError)
	}
	if unit != "" {
		rejection := ""
		if o.end, rejection = parseExpiry(unit, end, "set"); rejection == "" && o.end.after <= 0 && o.end.at <= 0 {
			rejection = "ERR invalid expire time in 'set' command"
		}
		if rejection != "" {
			return Rejected(rejection)
		}
	}
	key, value := string(args[1]), env.Own(args[2])
	if !o.absent && !o.present && !o.old && !o.keepTTL && o.equal == nil {
		return OnKey(writing(key, value, o.end, resp.OK()))
	}
	return OnKey(Step{Key: key, Value: value, Run: o.set(value)})
}

func (o *setOptions) set(next []byte) Func {
	return func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		reply := resp.OK()
		if o.old {
			reply = value(found)
		}
		if o.absent && found.Exists || o.present && !found.Exists || o.equal != nil && !(found.Exists && bytes.Equal(found.Value, o.equal)) {
			if !o.old {
				reply = resp.Null()
			}
			return Keep(reply)
		}
		end := o.end.from(now)
		if o.keepTTL {
			end = found.Expires
		}
		return store(next, end, reply)
	}
}

func parseSetNX(env Env, args [][]byte) Task {
	value := env.Own(args[2])
	return OnKey(Step{Key: string(args[1]), Value: value, Run: func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
		if found.Exists {
			return Keep(resp.Integer(0))
		}
		return store(value, 0, resp.Integer(1))
	}})
}

// parseSetEX is the parser of SETEX and PSETEX.
func parseSetEX(env Env, args [][]byte) Task {
	name := strings.ToLower(string(args[0]))
	unit := "EX"
	if name == "psetex" {
		unit = "PX"
	}
	end, rejection := parseExpiry(unit, args[2], name)
	if rejection == "" && end.after <= 0 {
		rejection = "ERR invalid expire time in '" + name + "' command"
	}
	if rejection != "" {
		return Rejected(rejection)
	}
	return OnKey(writing(string(args[1]), env.Own(args[3]), end, resp.OK()))
}

func parseGetSet(env Env, args [][]byte) Task {
	o, value := setOptions{old: true}, env.Own(args[2])
	return OnKey(Step{Key: string(args[1]), Value: value, Run: o.set(value)})
}

func parseGetEX(_ Env, args [][]byte) Task {
	if len(args) == 2 {
		return OnKey(Step{Key: string(args[1]), Run: get, ReadOnly: true})
	}
	option, end, rejection := strings.ToUpper(string(args[2])), expiry{}, ""
	switch option {
	case "PERSIST":
		if len(args) != 3 {
			return Rejected(SyntaxError)
		}
	case "EX", "PX", "EXAT", "PXAT":
		if len(args) != 4 {
			return Rejected(SyntaxError)
		}
		if end, rejection = parseExpiry(option, args[3], "getex"); rejection == "" && end.after <= 0 && end.at <= 0 {
			rejection = "ERR invalid expire time in 'getex' command"
		}
	default:
		return Rejected(SyntaxError)
	}
	return OnKey(Step{Key: string(args[1]), Frees: true, Run: func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		next := end.from(now)
		switch {
		case !found.Exists:
			return Keep(resp.Null())
		case rejection != "":
			return Keep(resp.Error(rejection))
		case next != 0 && next <= now.UnixNano():
			return drop(resp.Bulk(found.Value))
		case next == found.Expires:
			return Keep(resp.Bulk(found.Value))
		}
		return store(found.Value, next, resp.Bulk(found.Value))
	}})
}

func parseMGet(_ Env, args [][]byte) Task {
	return Task{Steps: each(args[1:], get, true), Join: func(replies []resp.Reply) resp.Reply { return resp.Array(append([]resp.Reply{}, replies...)...) }}
}

func parseMSet(env Env, args [][]byte) Task {
	if len(args)%2 == 0 {
		return Rejected("ERR wrong number of arguments for 'mset' command")
	}
	t := Task{Join: func([]resp.Reply) resp.Reply { return resp.OK() }}
	for i := 1; i < len(args); i += 2 {
		t.Steps = append(t.Steps, writing(string(args[i]), env.Own(args[i+1]), expiry{}, resp.OK()))
	}
	return t
}

func parseAppend(env Env, args [][]byte) Task {
	more := env.Own(args[2])
	return OnKey(Step{Key: string(args[1]), Value: more, Run: func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
		size := len(found.Value) + len(more)
		switch {
		case size > coord.MaxValueBytes:
			return Keep(resp.Error("ERR string exceeds maximum allowed size (" + strconv.Itoa(coord.MaxValueBytes) + " bytes)"))
		case found.Exists && len(more) == 0:
			return Keep(resp.Integer(int64(size)))
		}
		return store(append(append(make([]byte, 0, size), found.Value...), more...), found.Expires, resp.Integer(int64(size)))
	}})
}

// parseIncrement is the parser of INCR, INCRBY, DECR and DECRBY.
func parseIncrement(_ Env, args [][]byte) Task {
	by, down := int64(1), args[0][0] == 'd' || args[0][0] == 'D'
	if len(args) == 3 {
		var valid bool
		if by, valid = entry.ParseNumber(args[2]); !valid {
			return Rejected(NotIntegerError)
		}
	}
	if down {
		if by == math.MinInt64 {
			return Rejected("ERR decrement would overflow")
		}
		by = -by
	}
	return OnKey(Step{Key: string(args[1]), Run: add(by, resp.Integer)})
}

// add returns the function that adds to a number, whose reply contains the sum.
func add(by int64, reply func(sum int64) resp.Reply) Func {
	return func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
		number := int64(0)
		if found.Exists {
			var valid bool
			if number, valid = entry.ParseNumber(found.Value); !valid {
				return Keep(resp.Error(NotIntegerError))
			}
		}
		sum := number + by
		if by > 0 && sum < number || by < 0 && sum > number {
			return Keep(resp.Error("ERR increment or decrement would overflow"))
		}
		return store(strconv.AppendInt(nil, sum, 10), found.Expires, reply(sum))
	}
}

package redis

import (
	"bytes"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
)

// value returns the answer with the value that was found.
func value(found *coord.State) reply {
	if !found.Exists {
		return null
	}
	return bulk(found.Value)
}

func get(found *coord.State, _ time.Time) (coord.Mutation, reply) { return keep(value(found)) }

func strLen(found *coord.State, _ time.Time) (coord.Mutation, reply) {
	return keep(integer(int64(len(found.Value))))
}

func getDel(found *coord.State, _ time.Time) (coord.Mutation, reply) {
	if !found.Exists {
		return keep(null)
	}
	return drop(bulk(found.Value))
}

// writing is a command that sets a value, whatever the key holds.
func writing(key string, value []byte, end expiry, answer reply) step {
	s := step{key: key, run: func(_ *coord.State, now time.Time) (coord.Mutation, reply) {
		return store(value, end.from(now), answer)
	}}
	if end.at == 0 && answer.kind == replyStatus {
		s.write = &plan{value, end.after}
	}
	return s
}

// setOptions are the options of SET.
type setOptions struct {
	absent, present, old, keepTTL bool
	equal                         []byte // nil: any value
	end                           expiry
}

func parseSet(c *connection, args [][]byte) task {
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
				return refused(errSyntax)
			}
			if option == "IFEQ" {
				o.equal = append([]byte{}, args[i]...)
				continue
			}
			ends++
			unit, end = option, args[i]
		default:
			return refused(errSyntax)
		}
	}
	if ends > 1 || o.absent && o.present || o.equal != nil && (o.absent || o.present) {
		return refused(errSyntax)
	}
	if unit != "" {
		refusal := ""
		if o.end, refusal = parseExpiry(unit, end, "set"); refusal == "" && o.end.after <= 0 && o.end.at <= 0 {
			refusal = "ERR invalid expire time in 'set' command"
		}
		if refusal != "" {
			return refused(refusal)
		}
	}
	key, value := string(args[1]), c.in.own(args[2])
	if !o.absent && !o.present && !o.old && !o.keepTTL && o.equal == nil {
		return onKey(writing(key, value, o.end, ok))
	}
	return onKey(step{key: key, value: value, run: o.set(value)})
}

func (o *setOptions) set(next []byte) function {
	return func(found *coord.State, now time.Time) (coord.Mutation, reply) {
		answer := ok
		if o.old {
			answer = value(found)
		}
		if o.absent && found.Exists || o.present && !found.Exists || o.equal != nil && !(found.Exists && bytes.Equal(found.Value, o.equal)) {
			if !o.old {
				answer = null
			}
			return keep(answer)
		}
		end := o.end.from(now)
		if o.keepTTL {
			end = found.Expires
		}
		return store(next, end, answer)
	}
}

func parseSetNX(c *connection, args [][]byte) task {
	value := c.in.own(args[2])
	return onKey(step{key: string(args[1]), value: value, run: func(found *coord.State, _ time.Time) (coord.Mutation, reply) {
		if found.Exists {
			return keep(integer(0))
		}
		return store(value, 0, integer(1))
	}})
}

// parseSetEX is the parser of SETEX and PSETEX.
func parseSetEX(c *connection, args [][]byte) task {
	name := strings.ToLower(string(args[0]))
	unit := "EX"
	if name == "psetex" {
		unit = "PX"
	}
	end, refusal := parseExpiry(unit, args[2], name)
	if refusal == "" && end.after <= 0 {
		refusal = "ERR invalid expire time in '" + name + "' command"
	}
	if refusal != "" {
		return refused(refusal)
	}
	return onKey(writing(string(args[1]), c.in.own(args[3]), end, ok))
}

func parseGetSet(c *connection, args [][]byte) task {
	o, value := setOptions{old: true}, c.in.own(args[2])
	return onKey(step{key: string(args[1]), value: value, run: o.set(value)})
}

func parseGetEX(_ *connection, args [][]byte) task {
	if len(args) == 2 {
		return onKey(step{key: string(args[1]), run: get, readOnly: true})
	}
	option, end, refusal := strings.ToUpper(string(args[2])), expiry{}, ""
	switch option {
	case "PERSIST":
		if len(args) != 3 {
			return refused(errSyntax)
		}
	case "EX", "PX", "EXAT", "PXAT":
		if len(args) != 4 {
			return refused(errSyntax)
		}
		if end, refusal = parseExpiry(option, args[3], "getex"); refusal == "" && end.after <= 0 && end.at <= 0 {
			refusal = "ERR invalid expire time in 'getex' command"
		}
	default:
		return refused(errSyntax)
	}
	return onKey(step{key: string(args[1]), frees: true, run: func(found *coord.State, now time.Time) (coord.Mutation, reply) {
		next := end.from(now)
		switch {
		case !found.Exists:
			return keep(null)
		case refusal != "":
			return keep(failure(refusal))
		case next != 0 && next <= now.UnixNano():
			return drop(bulk(found.Value))
		case next == found.Expires:
			return keep(bulk(found.Value))
		}
		return store(found.Value, next, bulk(found.Value))
	}})
}

func parseMGet(_ *connection, args [][]byte) task {
	return task{steps: each(args[1:], get, true), join: func(answers []reply) reply { return array(append([]reply{}, answers...)...) }}
}

func parseMSet(c *connection, args [][]byte) task {
	if len(args)%2 == 0 {
		return refused("ERR wrong number of arguments for 'mset' command")
	}
	t := task{join: func([]reply) reply { return ok }}
	for i := 1; i < len(args); i += 2 {
		t.steps = append(t.steps, writing(string(args[i]), c.in.own(args[i+1]), expiry{}, ok))
	}
	return t
}

func parseAppend(c *connection, args [][]byte) task {
	more := c.in.own(args[2])
	return onKey(step{key: string(args[1]), value: more, run: func(found *coord.State, _ time.Time) (coord.Mutation, reply) {
		size := len(found.Value) + len(more)
		switch {
		case size > coord.MaxValueBytes:
			return keep(failure("ERR string exceeds maximum allowed size (" + strconv.Itoa(coord.MaxValueBytes) + " bytes)"))
		case found.Exists && len(more) == 0:
			return keep(integer(int64(size)))
		}
		return store(append(append(make([]byte, 0, size), found.Value...), more...), found.Expires, integer(int64(size)))
	}})
}

// parseIncrement is the parser of INCR, INCRBY, DECR and DECRBY.
func parseIncrement(_ *connection, args [][]byte) task {
	by, down := int64(1), args[0][0] == 'd' || args[0][0] == 'D'
	if len(args) == 3 {
		var valid bool
		if by, valid = entry.ParseNumber(args[2]); !valid {
			return refused(errNotInteger)
		}
	}
	if down {
		if by == math.MinInt64 {
			return refused("ERR decrement would overflow")
		}
		by = -by
	}
	return onKey(step{key: string(args[1]), run: add(by, integer)})
}

// add returns the function that adds to a number, whose answer contains the sum.
func add(by int64, answer func(sum int64) reply) function {
	return func(found *coord.State, _ time.Time) (coord.Mutation, reply) {
		number := int64(0)
		if found.Exists {
			var valid bool
			if number, valid = entry.ParseNumber(found.Value); !valid {
				return keep(failure(errNotInteger))
			}
		}
		sum := number + by
		if by > 0 && sum < number || by < 0 && sum > number {
			return keep(failure("ERR increment or decrement would overflow"))
		}
		return store(strconv.AppendInt(nil, sum, 10), found.Expires, answer(sum))
	}
}

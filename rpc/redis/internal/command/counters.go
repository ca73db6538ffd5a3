package command

import (
	"math"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// counterIn parses the number that a key holds. An absent key counts as 0.
func counterIn[N any](found *coord.State, parse func([]byte) (N, bool)) (n N, valid bool) {
	if !found.Exists {
		return n, true
	}
	return parse(found.Value)
}

// addExactly returns a + b. The result exact is false if the sum overflows.
func addExactly(a, b int64) (sum int64, exact bool) { return a + b, a+b > a == (b > 0) }

// addingTimes returns the parser of INCRBY for the sign 1, and of DECRBY for -1.
func addingTimes(sign int64) Parser {
	return func(_ Env, args [][]byte) Task {
		switch by, valid := entry.ParseNumber(args[2]); {
		case !valid:
			return BadArguments(NotIntegerError)
		case sign < 0 && by == math.MinInt64:
			return BadArguments("ERR decrement would overflow")
		default:
			return OnKey(args[1], &Update{Run: add(sign * by)})
		}
	}
}

func add(by int64) Func {
	return func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
		n, valid := counterIn(found, entry.ParseNumber)
		if !valid {
			return Keep(resp.Error(NotIntegerError))
		}
		sum, exact := addExactly(n, by)
		if !exact {
			return Keep(resp.Error("ERR increment or decrement would overflow"))
		}
		return store(strconv.AppendInt(nil, sum, 10), found.Expires, resp.Integer(sum))
	}
}

func parseIncrByFloat(_ Env, args [][]byte) Task {
	// An invalid increment is reported only after the key's type is checked.
	by, validIncrement := ParseLongDouble(args[2])
	return OnKey(args[1], &Update{Run: func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
		n, valid := counterIn(found, ParseLongDouble)
		if !valid || !validIncrement {
			return Keep(resp.Error(NotFloatError))
		}
		sum, finite := n.Add(by)
		if !finite {
			return Keep(resp.Error("ERR increment would produce NaN or Infinity"))
		}
		text := sum.Text()
		return store(text, found.Expires, resp.Bulk(text))
	}})
}

// boundedIncrement computes INCREX, an increment with bounds. The result next is the new value, or nil for no change.
type boundedIncrement func(found *coord.State) (next []byte, reply resp.Reply)

const (
	crossedBoundsError   = "ERR LBOUND can't be greater than UBOUND"
	appliedOverflowError = "ERR applied increment would overflow"
)

func parseIncrEX(_ Env, args [][]byte) Task {
	var options [6]choice
	repeated, valid := parseChoices(args[2:], options[:], []string{"BYINT", "BYFLOAT"},
		[]string{"LBOUND"}, []string{"UBOUND"},
		[]string{"SATURATE"}, []string{"EX", "PX", "EXAT", "PXAT", "PERSIST"}, []string{"ENX"})
	operands := [3]choice(options[:3])
	saturate := options[3].name != ""
	end := options[4]
	onlyFirst := options[5].name != ""
	if !valid || repeated || (onlyFirst && end.name == "PERSIST") {
		return BadArguments(SyntaxError)
	}
	parse := parseBoundedInteger
	if operands[0].name == "BYFLOAT" {
		parse = parseBoundedFloat
	}
	increment, rejection := parse(operands, saturate)
	life := entry.Expiry{Kind: entry.ExpiryKeep}
	switch {
	case rejection != "":
	case end.name != "":
		life, rejection = parseLifetime(end, "increx")
	case onlyFirst:
		rejection = "ERR ENX flag requires an expiration"
	}
	if rejection != "" {
		return BadArguments(rejection)
	}
	return OnKey(args[1], &Update{Run: func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		switch next, reply := increment(found); {
		case next == nil:
			return Keep(reply)
		case onlyFirst && found.Expires != 0:
			return store(next, found.Expires, reply)
		default:
			return storeUntil(next, life.End(found, now), now, reply)
		}
	}})
}

// parseOperands parses the increment and the bounds of INCREX into the variables that into points to. An omitted
// operand leaves its variable unchanged. The result is the name of the first invalid operand, or empty.
func parseOperands[N any](operands [3]choice, parse func([]byte) (N, bool), into ...*N) (invalid string) {
	for i, name := range []string{"Increment", "LBOUND", "UBOUND"} {
		if operands[i].name == "" {
			continue
		}
		var valid bool
		*into[i], valid = parse(operands[i].argument)
		if !valid {
			return name
		}
	}
	return ""
}

func parseBoundedInteger(operands [3]choice, saturate bool) (boundedIncrement, string) {
	by := int64(1)
	lower := int64(math.MinInt64)
	upper := int64(math.MaxInt64)
	switch invalid := parseOperands(operands, entry.ParseNumber, &by, &lower, &upper); {
	case invalid != "":
		return nil, "ERR " + invalid + " is not an integer or out of range"
	case lower > upper:
		return nil, crossedBoundsError
	}
	return func(found *coord.State) ([]byte, resp.Reply) {
		n, valid := counterIn(found, entry.ParseNumber)
		if !valid {
			return nil, resp.Error(NotIntegerError)
		}
		sum, exact := addExactly(n, by)
		next := min(max(sum, lower), upper)
		switch {
		case !saturate && (!exact || next != sum):
			return nil, resp.Array(resp.Integer(n), resp.Integer(0))
		case !exact && by > 0:
			next = upper
		case !exact:
			next = lower
		}
		if next-n < next != (n > 0) {
			return nil, resp.Error(appliedOverflowError)
		}
		return strconv.AppendInt(nil, next, 10), resp.Array(resp.Integer(next), resp.Integer(next-n))
	}, ""
}

func parseBoundedFloat(operands [3]choice, saturate bool) (boundedIncrement, string) {
	by := LongDouble{}
	lower := largestLongDouble().negated()
	upper := largestLongDouble()
	switch invalid := parseOperands(operands, ParseLongDouble, &by, &lower, &upper); {
	case by.IsInf():
		return nil, "ERR BYFLOAT increment cannot be Infinity"
	case invalid != "":
		return nil, "ERR " + invalid + " is not a valid float"
	case lower.compare(upper) > 0:
		return nil, crossedBoundsError
	}
	return func(found *coord.State) ([]byte, resp.Reply) {
		n, valid := counterIn(found, ParseLongDouble)
		switch {
		case !valid:
			return nil, resp.Error(NotFloatError)
		case n.IsInf():
			return nil, resp.Error("ERR value cannot be Infinity")
		}
		next, within := n.Add(by)
		switch {
		case next.compare(upper) > 0:
			next = upper
			within = false
		case next.compare(lower) < 0:
			next = lower
			within = false
		}
		if !within && !saturate {
			return nil, resp.Array(resp.Decimal(n.Text()), resp.Double(0))
		}
		applied, finite := next.Add(n.negated())
		if !finite || next.compare(largestLongDouble()) > 0 || next.negated().compare(largestLongDouble()) > 0 {
			return nil, resp.Error("ERR applied increment would be Infinity")
		}
		text := next.Text()
		return text, resp.Array(resp.Decimal(text), resp.Decimal(applied.Text()))
	}, ""
}

package collections

import (
	"bytes"
	"math"
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
)

// call is a command that is being parsed. The methods take the positions of arguments. A call remembers only the
// first invalid argument, so a parser must read the arguments in the order in which Redis checks, and need not stop.
// The functions that later execute the command must not refer to the call.
type call struct {
	env       command.Env
	args      [][]byte
	valueType coord.ValueType
	rejection string
	sent      []byte // sent holds copies of the arguments that the command needs after parsing (see call.own).
}

// parser turns the arguments of a command into the operations to run. The result is ignored if the call is rejected.
type parser func(*call) command.Task

// shape is what the commands in a table share: the type of collection, and the positions of the keys.
type shape struct {
	valueType coord.ValueType
	keys      command.Keys
}

// shapesOf returns the shapes of the commands with one key, with two keys, and with a count of keys before the keys.
func shapesOf(t coord.ValueType) (one, two, inputs shape) {
	return shape{t, command.Keys{First: 1, Last: 1}},
		shape{t, command.Keys{First: 1, Last: 2}},
		shape{t, command.Keys{Count: 1}}
}

// reads returns a command that changes no key.
func (s shape) reads(name string, arity int, parse parser) command.Command {
	return command.Command{Name: name, Arity: arity, Keys: s.keys, Flags: command.ReadOnly,
		Parser: func(env command.Env, args [][]byte) command.Task {
			c := call{env: env, args: args, valueType: s.valueType}
			task := parse(&c)
			if c.rejection != "" {
				return command.BadArguments(c.rejection)
			}
			return task
		}}
}

// writes returns a command that may change its keys.
func (s shape) writes(name string, arity int, parse parser) command.Command {
	c := s.reads(name, arity, parse)
	c.Flags = command.Write
	return c
}

// require rejects the command with an error reply unless condition holds, and returns condition.
func (c *call) require(condition bool, rejection string) bool {
	if !condition && c.rejection == "" {
		c.rejection = rejection
	}
	return condition
}

func (c *call) requireArity(condition bool) {
	if !condition {
		c.require(false, command.ArityError(c.name()))
	}
}

// postpone clears and returns the error about an invalid argument, so that a command can report WRONGTYPE first.
func (c *call) postpone() (rejection string) {
	rejection = c.rejection
	c.rejection = ""
	return rejection
}

func (c *call) name() string { return strings.ToLower(string(c.args[0])) }

func (c *call) has(i int) bool { return i < len(c.args) }

// is reports whether argument i exists and equals word, ignoring case. Comparing the lengths excludes
// non-ASCII letters that fold to ASCII.
func (c *call) is(i int, word string) bool {
	return c.has(i) && len(c.args[i]) == len(word) && bytes.EqualFold(c.args[i], []byte(word))
}

// either reports whether argument i equals the parameter first.
// Unless it equals first or second, the syntax is invalid.
func (c *call) either(i int, first, second string) bool {
	c.require(c.is(i, first) || c.is(i, second), command.SyntaxError)
	return c.is(i, first)
}

func (c *call) integer(i int) int64 { return c.atLeast(i, math.MinInt64, command.NotIntegerError) }

func (c *call) atLeast(i int, least int64, rejection string) int64 {
	n, valid := entry.ParseNumber(c.args[i])
	c.require(valid && n >= least, rejection)
	return n
}

// signedCount parses argument i as an integer, and rejects math.MinInt64, which cannot be negated.
func (c *call) signedCount(i int) int64 {
	n := c.integer(i)
	c.require(n != math.MinInt64,
		"ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807")
	return n
}

// optionalCount parses argument i of a command like SPOP: how many members to pop (default 1).
func (c *call) optionalCount(i int) (count int64, given bool) {
	if !c.has(i) {
		return 1, false
	}
	return c.atLeast(i, 0, "ERR value is out of range, must be positive"), true
}

// keys returns the command's arguments at the positions [from, to), which name keys, as strings.
func (c *call) keys(from, to int) []string {
	keys := make([]string, to-from)
	for i := range keys {
		keys[i] = string(c.args[from+i])
	}
	return keys
}

// own copies the command's arguments, starting at position from, out of the read buffer. The copies share c.sent,
// whose size counts against the tenant's limits. A parser may call own only once.
func (c *call) own(from int) [][]byte {
	c.sent = bytes.Join(c.args[from:], nil)
	owned := make([][]byte, len(c.args)-from)
	rest := c.sent
	for i, argument := range c.args[from:] {
		owned[i] = rest[:len(argument):len(argument)]
		rest = rest[len(argument):]
	}
	return owned
}

// parseFloat reads a number as strtod of C does, except NaN. InRange is false if the number was
// rounded to infinity or to 0.
func parseFloat(argument []byte) (f float64, valid, inRange bool) {
	text := strings.ToLower(string(argument))
	exponent := "e"
	if strings.Contains(text, "x") {
		exponent = "p"
		if !strings.Contains(text, exponent) {
			text += "p0" // Go requires an exponent in a hexadecimal number.
		}
	}
	f, err := strconv.ParseFloat(text, 64)
	if (err != nil && !math.IsInf(f, 0)) || math.IsNaN(f) ||
		bytes.ContainsFunc(argument, func(r rune) bool { return r == '_' || r > '~' }) {
		return 0, false, false
	}
	digits, _, _ := strings.Cut(text, exponent)
	return f, true, err == nil && (f != 0 || !strings.ContainsAny(digits, "123456789abcdef"))
}

// score parses argument i as a sorted-set score, increment or weight. rejection is the error if invalid.
func (c *call) score(i int, rejection string) float64 {
	f, valid, inRange := parseFloat(c.args[i])
	c.require(valid && inRange, rejection)
	return f
}

// scoreLimit parses one end of a score range. Redis is more lenient here than for a score.
func scoreLimit(text []byte) (f float64, valid bool) {
	text, _, _ = bytes.Cut(text, []byte{0})
	if len(text) == 0 {
		return 0, true
	}
	f, valid, _ = parseFloat(bytes.TrimLeft(text, " \t\n\v\f\r"))
	return f, valid
}

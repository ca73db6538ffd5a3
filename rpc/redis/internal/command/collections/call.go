package collections

import (
	"bytes"
	"math"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
)

// call is a command while it is parsed. Its methods take the positions of arguments. It remembers the
// first invalid argument, so a parser reads them in the order in which Redis checks them, and goes on.
// The functions of the task must not refer to the call.
type call struct {
	env       command.Env
	args      [][]byte
	valueType coord.ValueType
	rejection string
	sent      []byte // the copies of the arguments
}

// parsersOf returns the function that adapts the parsers of a type to the table.
func parsersOf(t coord.ValueType) func(func(*call) command.Task) command.Parser {
	return func(parse func(*call) command.Task) command.Parser {
		return func(env command.Env, args [][]byte) command.Task {
			c := call{env: env, args: args, valueType: t}
			task := parse(&c)
			if c.rejection != "" {
				return command.BadArguments(c.rejection)
			}
			return task
		}
	}
}

// require rejects the command with an error reply unless a condition holds. It returns the condition.
func (c *call) require(condition bool, rejection string) bool {
	if !condition && c.rejection == "" {
		c.rejection = rejection
	}
	return condition
}

func (c *call) requireArity(condition bool) bool {
	return condition || c.require(false, command.ArityError(c.name()))
}

// postpone withdraws the rejection and returns it, for a command that checks its keys before its arguments.
func (c *call) postpone() (rejection string) {
	rejection, c.rejection = c.rejection, ""
	return rejection
}

func (c *call) name() string { return strings.ToLower(string(c.args[0])) }

// has reports whether there is an argument at a position.
func (c *call) has(i int) bool { return i < len(c.args) }

// is reports whether an argument exists and is a word in any case. Equal lengths exclude the letters
// outside ASCII that fold to it.
func (c *call) is(i int, word string) bool {
	return c.has(i) && len(c.args[i]) == len(word) && bytes.EqualFold(c.args[i], []byte(word))
}

// either returns true for the first word, and false for the second.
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

// signedCount returns an integer that can be negated.
func (c *call) signedCount(i int) int64 {
	n := c.integer(i)
	c.require(n != math.MinInt64, "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807")
	return n
}

// optionalCount returns how many members to pop, which is 1 if it is not given.
func (c *call) optionalCount(i int) (count int64, given bool) {
	if !c.has(i) {
		return 1, false
	}
	return c.atLeast(i, 0, "ERR value is out of range, must be positive"), true
}

// keys returns the arguments in [from, to).
func (c *call) keys(from, to int) []string {
	keys := make([]string, to-from)
	for i := range keys {
		keys[i] = string(c.args[from+i])
	}
	return keys
}

// own returns copies of the arguments from a position on. They share one buffer, whose size the limits
// of the tenant count. A parser calls it at most once.
func (c *call) own(from int) [][]byte {
	c.sent = bytes.Join(c.args[from:], nil)
	owned, rest := make([][]byte, len(c.args)-from), c.sent
	for i, argument := range c.args[from:] {
		owned[i], rest = rest[:len(argument):len(argument)], rest[len(argument):]
	}
	return owned
}

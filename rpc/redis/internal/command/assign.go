package command

import (
	"bytes"
	"math"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// condition is the option NX, XX, IFEQ or IFNE of a command like SET. The zero condition always holds.
type condition choice

// conditionOf converts an option such as NX or IFEQ, and copies its argument out of the connection's read buffer.
func conditionOf(env Env, option choice) condition {
	if option.argument != nil {
		option.argument = env.Own(option.argument)
	}
	return condition(option)
}

func (c condition) holds(found *coord.State) bool {
	switch c.name {
	case "NX":
		return !found.Exists
	case "XX":
		return found.Exists
	case "IFEQ", "IFNE":
		return (found.Exists && bytes.Equal(found.Value, c.argument)) == (c.name == "IFEQ")
	}
	return true
}

func isDigestOption(option []byte) bool {
	return bytes.EqualFold(option, []byte("IFDEQ")) || bytes.EqualFold(option, []byte("IFDNE"))
}

func noDigests() resp.Reply {
	return resp.Refusal(resp.Unsupported, "IFDEQ and IFDNE are not supported")
}

// assignment is SET with its options.
type assignment struct {
	value      []byte
	life       entry.Expiry
	only       condition
	returnsOld bool
}

// op returns an unconditional write (Put) if the SET does not depend on the current value, or else an atomic Update.
func (a assignment) op() Op {
	switch {
	case a.returnsOld || hasArgument(a.only.name):
		return &Update{Run: a.run, Value: a.value}
	case a.only.name != "" || !a.life.IsPlain():
		return &Update{Run: a.run, Value: a.value, Other: ReplaceOther}
	}
	return &Put{a.value, a.life}
}

func (a assignment) run(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
	stored := resp.OK()
	refused := resp.Null()
	if a.returnsOld {
		stored = value(found)
		refused = value(found)
	}
	if !a.only.holds(found) {
		return Keep(refused)
	}
	return storeUntil(a.value, a.life.End(found, now), now, stored)
}

func parseSet(env Env, args [][]byte) Task {
	if len(args) == 3 {
		return OnKey(args[1], &Put{value: env.Own(args[2])})
	}
	var options [3]choice
	if _, valid := parseChoices(args[3:], options[:],
		[]string{"EX", "PX", "EXAT", "PXAT", "KEEPTTL"}, []string{"NX", "XX", "IFEQ", "IFNE"},
		[]string{"GET"}); !valid {
		if slices.ContainsFunc(args[3:], isDigestOption) {
			return Replied(noDigests())
		}
		return BadArguments(SyntaxError)
	}
	life, rejection := parseLifetime(options[0], "set")
	if rejection != "" {
		return BadArguments(rejection)
	}
	return OnKey(args[1], assignment{env.Own(args[2]), life, conditionOf(env, options[1]), options[2].name != ""}.op())
}

func parseSetNX(env Env, args [][]byte) Task {
	value := env.Own(args[2])
	return OnKey(args[1], &Update{Value: value, Other: ReplaceOther,
		Run: func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
			if found.Exists {
				return Keep(resp.Integer(0))
			}
			return store(value, 0, resp.Integer(1))
		}})
}

// settingWith returns the parser of SETEX or PSETEX. The unit of the time argument is "EX" or "PX".
func settingWith(name, unit string) Parser {
	return func(env Env, args [][]byte) Task {
		life, rejection := parseLifetime(choice{unit, args[2]}, name)
		if rejection != "" {
			return BadArguments(rejection)
		}
		return OnKey(args[1], assignment{value: env.Own(args[3]), life: life}.op())
	}
}

func parseGetSet(env Env, args [][]byte) Task {
	return OnKey(args[1], assignment{value: env.Own(args[2]), returnsOld: true}.op())
}

func parseMSet(env Env, args [][]byte) Task {
	if len(args)%2 == 0 {
		return BadArguments(ArityError("mset"))
	}
	return assignEach(env, args[1:], entry.Expiry{})
}

func parseMSetNX(env Env, args [][]byte) Task {
	if len(args)%2 == 0 {
		return BadArguments(ArityError("msetnx"))
	}
	return allOrNone(assignEach(env, args[1:], entry.Expiry{}), condition{name: "NX"})
}

func parseMSetEX(env Env, args [][]byte) Task {
	n, valid := entry.ParseNumber(args[1])
	switch {
	case !valid || n < 1 || n > math.MaxInt32:
		return BadArguments("ERR invalid numkeys value")
	case 2*n > int64(len(args)-2):
		return BadArguments("ERR wrong number of key-value pairs")
	}
	var options [2]choice
	if _, valid := parseChoices(args[2+2*n:], options[:], []string{"EX", "PX", "EXAT", "PXAT", "KEEPTTL"},
		[]string{"NX", "XX"}); !valid {
		return BadArguments(SyntaxError)
	}
	life, rejection := parseLifetime(options[0], "msetex")
	if rejection != "" {
		return BadArguments(rejection)
	}
	return allOrNone(assignEach(env, args[2:2+2*n], life), conditionOf(env, options[1]))
}

// assignEach returns a command that writes each pair of key and value, as MSET does.
func assignEach(env Env, pairs [][]byte, life entry.Expiry) Task {
	t := Task{Join: func([]resp.Reply) resp.Reply { return resp.OK() }}
	for pair := range slices.Chunk(pairs, 2) {
		t.Steps = append(t.Steps, Step{string(pair[0]), assignment{value: env.Own(pair[1]), life: life}.op()})
	}
	return t
}

// allOrNone runs the writes of command t atomically if a condition holds for every key.
// The reply is 1 if so, or else 0.
func allOrNone(t Task, only condition) Task {
	m := new(MultiKey)
	m.Declare(&t)
	m.Run = func(keys *Draft) resp.Reply {
		if slices.ContainsFunc(t.Steps, func(s Step) bool { return !only.holds(new(keys.Get(s.Key))) }) {
			return resp.Integer(0)
		}
		t.RunOn(keys)
		return resp.Integer(1)
	}
	return m.Task()
}

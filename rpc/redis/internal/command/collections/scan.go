package collections

import (
	"slices"
	"strconv"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

const scanDiffers = "One call returns all matches, whatever the cursor and `COUNT` are. " +
	"A pattern is refused if it is longer than a key can be, or if it needs more than 16 comparisons for each " +
	"stored byte."

// These constants limit the comparisons for a MATCH pattern. Most patterns need one or two comparisons per byte.
const (
	baseSteps    = 1 << 16
	stepsPerByte = 16
)

// scan returns the parser of HSCAN, SSCAN or ZSCAN. The argument chooses among each member's name, value and score.
func scan(which ...part) parser {
	return func(c *call) command.Task {
		if _, err := strconv.ParseUint(string(c.args[2]), 10, 64); err != nil {
			return command.BadArguments("ERR invalid cursor")
		}
		text := []byte("*")
		shown := which
		for i := 3; c.has(i); i++ {
			switch {
			case c.is(i, "match") && c.has(i+1):
				i++
				text = c.args[i]
			case c.is(i, "count") && c.has(i+1):
				i++
				c.require(c.integer(i) > 0, command.SyntaxError)
			case c.require(c.is(i, "novalues"), command.SyntaxError):
				c.require(c.valueType == coord.TypeHash, "ERR NOVALUES option can only be used in HSCAN")
				shown = which[:1]
			}
		}
		pattern, _, possible := command.CompileGlob(text)
		rejection := c.postpone()
		return c.read(func(v *value) resp.Reply {
			if len(v.members) > 0 && rejection != "" {
				return resp.Error(rejection)
			}
			if len(v.members) > 0 && !possible {
				return resp.Refusal(resp.SizeLimit,
					"the pattern matches more than "+strconv.Itoa(coord.MaxKeyBytes)+" single bytes")
			}
			v.keys.Charge(v.bytes + len(v.members)*memberBytes)
			steps := baseSteps + stepsPerByte*collection.Size(v.valueType, v.members)
			found := slices.DeleteFunc(slices.Clone(v.ordered()), func(m member) bool {
				return !pattern.MatchesWithin(string(m.Name), &steps)
			})
			if steps < 0 {
				return resp.Refusal(resp.WorkLimit,
					"the pattern needs more than "+strconv.Itoa(stepsPerByte)+
						" comparisons for each byte of the members")
			}
			return resp.Array(resp.String("0"), resp.Array(parts(found, shown...)...))
		})
	}
}

package collections

import (
	"slices"
	"strconv"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

const scanDiffers = "One call returns all matches, whatever the cursor and `COUNT` are. " +
	"A pattern is refused if it is longer than a key can be, or too costly for very long members."

// maxMatchSteps limits the comparisons of bytes that a pattern may need for one collection.
const maxMatchSteps = 1 << 27

// scan returns the parser of HSCAN, SSCAN or ZSCAN, which reply with some parts of each member.
func scan(which ...part) func(*call) command.Task {
	return func(c *call) command.Task {
		if _, err := strconv.ParseUint(string(c.args[2]), 10, 64); !c.require(err == nil, "ERR invalid cursor") {
			return command.Task{}
		}
		text, shown := []byte("*"), which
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
		c.require(possible, "ERR the pattern matches more than "+strconv.Itoa(coord.MaxKeyBytes)+" single bytes")
		rejection := c.postpone()
		return c.read(func(v *value) resp.Reply {
			if len(v.members) > 0 && rejection != "" {
				return resp.Error(rejection)
			}
			steps, perByte := 0, pattern.StepsPerByte()
			for i := range v.members {
				steps += len(v.members[i].Name) * perByte
			}
			if steps > maxMatchSteps {
				return resp.Error("ERR the pattern may need " + strconv.Itoa(steps) + " steps for these members, want at most " + strconv.Itoa(maxMatchSteps))
			}
			found := slices.DeleteFunc(v.members, func(m member) bool { return !pattern.Matches(string(m.Name)) })
			return resp.Array(resp.String("0"), resp.Array(parts(found, shown...)...))
		})
	}
}

package collections

import (
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// maxRepeats limits a negative count in a command like SRANDMEMBER, which asks for that many members, with repeats.
const maxRepeats = 100_000

const randomDiffers = "A negative count is at least -100,000."

// choose returns the positions of count distinct random members, or of all members if the collection has fewer.
// A negative count picks -count members, and permits repeats. The same seed gives the same result.
func (v *value) choose(seed uint64, count int64) []int {
	random := rand.New(rand.NewPCG(seed, 0))
	n := len(v.members)
	if n > 0 && (count < 0 || count == 1) {
		positions := make([]int, max(count, -count))
		for i := range positions {
			positions[i] = random.IntN(n)
		}
		return positions
	}
	if count >= int64(n) {
		positions := make([]int, n)
		for i := range positions {
			positions[i] = i
		}
		return positions
	}
	v.visit(4 * n)
	return random.Perm(n)[:max(count, 0)]
}

// at returns copies of the members at some positions.
func (v *value) at(positions []int) []member {
	members := make([]member, len(positions))
	for i, position := range positions {
		members[i] = v.members[position]
	}
	return members
}

// sample returns the parser of HRANDFIELD, SRANDMEMBER or ZRANDMEMBER. If the client gives the option,
// such as WITHSCORES, the reply also has each member's value or score, which the function second extracts.
func sample(option string, second part) parser {
	return func(c *call) command.Task {
		seed := c.env.Seed()
		if !c.has(2) {
			return c.read(func(v *value) resp.Reply { return nameOf(first(v.at(v.choose(seed, 1)))) })
		}
		paired := c.has(3)
		c.require(!paired || option != "", command.SyntaxError)
		n := c.signedCount(2)
		c.require(!paired || (c.is(3, option) && !c.has(4)), command.SyntaxError)
		c.require(!paired || max(n, -n) <= math.MaxInt64/2, "ERR value is out of range")
		t := c.read(func(v *value) resp.Reply {
			if n < -maxRepeats && len(v.members) > 0 {
				return resp.Refusal(resp.SizeLimit, fmt.Sprintf("the count is %d, want at least %d", n, -maxRepeats))
			}
			return listing(v.at(v.choose(seed, n)), paired, second)
		})
		if n < 0 && n >= -maxRepeats {
			t.Memory = int(-n) * memberBytes
		}
		return t
	}
}

func parseSPop(c *call) command.Task {
	c.require(!c.has(3), command.SyntaxError)
	n, many := c.optionalCount(2)
	seed := c.env.Seed()
	return c.shrink(func(v *value) resp.Reply {
		positions := v.choose(seed, n)
		popped := v.at(positions)
		v.remove(positions...)
		if many {
			return resp.Set(parts(popped, nameOf)...)
		}
		return nameOf(first(popped))
	})
}

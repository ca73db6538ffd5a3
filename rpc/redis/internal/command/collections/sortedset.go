package collections

import (
	"math"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

func sortedSetCommands() []command.Command {
	one, two, inputs := shapesOf(coord.TypeSortedSet)
	outputAndInputs := shape{coord.TypeSortedSet, command.Keys{First: 1, Last: 1, Count: 2}}
	return []command.Command{
		one.writes("zadd", -4, addition{}.parse),
		one.writes("zincrby", 4, addition{increment: true}.parse),
		one.writes("zrem", -3, parseRemove),
		one.writes("zremrangebyrank", 4, byRank.parseRemove),
		one.writes("zremrangebyscore", 4, byScore.parseRemove),
		one.writes("zremrangebylex", 4, byName.parseRemove),
		one.writes("zpopmin", -2, front.parseZPop),
		one.writes("zpopmax", -2, back.parseZPop),
		inputs.writes("zmpop", -4, popFirst("min", "max", nameAndScore)),

		one.reads("zcard", 2, parseLength),
		one.reads("zscore", 3, lookUp(scoreOf)).
			Except("All commands print the shortest digits of a score. For about one in a hundred long numbers, " +
				"Redis prints other digits that mean the same. A score of -0 is stored as 0; " +
				"Redis keeps the sign in a large set."),
		one.reads("zmscore", -3, lookUpEach(scoreOf)),
		one.reads("zrank", -3, front.parseRank),
		one.reads("zrevrank", -3, back.parseRank),
		one.reads("zcount", 4, byScore.parseCount),
		one.reads("zlexcount", 4, byName.parseCount),
		one.reads("zrandmember", -2, sample("withscores", scoreOf)).Except(randomDiffers),
		one.reads("zscan", -3, scan(nameOf, scoreText)).Except(scanDiffers),

		one.reads("zrange", -4, query{general: true}.parse),
		one.reads("zrevrange", -4, query{reverse: true}.parse),
		one.reads("zrangebyscore", -4, query{by: byScore}.parse),
		one.reads("zrevrangebyscore", -4, query{by: byScore, reverse: true}.parse),
		one.reads("zrangebylex", -4, query{by: byName}.parse),
		one.reads("zrevrangebylex", -4, query{by: byName, reverse: true}.parse),
		two.writes("zrangestore", -5, parseZRangeStore),

		inputs.reads("zunion", -3, combineSorted(union, listed)),
		inputs.reads("zinter", -3, combineSorted(intersection, listed)),
		inputs.reads("zdiff", -3, combineSorted(difference, listed)),
		outputAndInputs.writes("zunionstore", -4, combineSorted(union, stored)),
		outputAndInputs.writes("zinterstore", -4, combineSorted(intersection, stored)),
		outputAndInputs.writes("zdiffstore", -4, combineSorted(difference, stored)),
		inputs.reads("zintercard", -3, combineSorted(intersection, counted)),
	}
}

func scoreText(m *member) resp.Reply { return resp.Bulk(resp.AppendDouble(nil, m.Score)) }

func nameAndScore(m *member) resp.Reply { return resp.Array(nameOf(m), scoreOf(m)) }

// addition is the options of ZADD.
type addition struct {
	onlyNew, onlyOld, onlyGreater, onlyLess, countChanged, increment bool
}

// read reads the options of ZADD, such as NX, and returns the position of the first score among the arguments.
func (a *addition) read(c *call) int {
	for i := 2; ; i++ {
		switch {
		case c.is(i, "nx"):
			a.onlyNew = true
		case c.is(i, "xx"):
			a.onlyOld = true
		case c.is(i, "gt"):
			a.onlyGreater = true
		case c.is(i, "lt"):
			a.onlyLess = true
		case c.is(i, "ch"):
			a.countChanged = true
		case c.is(i, "incr"):
			a.increment = true
		default:
			c.require(c.has(i) && (len(c.args)-i)%2 == 0, command.SyntaxError)
			c.require(!a.onlyNew || !a.onlyOld, "ERR XX and NX options at the same time are not compatible")
			c.require(!((a.onlyNew && (a.onlyGreater || a.onlyLess)) || (a.onlyGreater && a.onlyLess)),
				"ERR GT, LT, and/or NX options at the same time are not compatible")
			c.require(!a.increment || !c.has(i+2), "ERR INCR option supports a single increment-element pair")
			return i
		}
	}
}

// parse is the parser of ZADD and ZINCRBY, whose name implies the options in a.
func (a addition) parse(c *call) command.Task {
	from := a.read(c)
	pairs := c.own(from)
	members := make([]member, len(pairs)/2)
	for i := range members {
		members[i] = member{Name: pairs[2*i+1], Score: c.score(from+2*i, command.NotFloatError)}
	}
	return c.write(func(v *value) resp.Reply { return a.apply(v, members) })
}

func (a *addition) apply(v *value, members []member) resp.Reply {
	// last is the latest member that options such as NX or GT did not skip.
	changes := 0
	last := (*member)(nil)
	var moved []int
	var added []member
	// pending maps each new name to its index in added, so that the set is reordered only once.
	pending := map[string]int{}
	for _, m := range members {
		var old *member
		k, again := pending[string(m.Name)]
		at := v.position(m.Name)
		if again {
			old = &added[k]
		} else if at >= 0 {
			old = &v.members[at]
		}
		if old != nil && a.increment {
			m.Score += old.Score
		}
		switch {
		case old == nil && a.onlyOld, old != nil && a.onlyNew:
			continue
		case math.IsNaN(m.Score):
			return resp.Error("ERR resulting score is not a number (NaN)")
		case old != nil && ((a.onlyGreater && m.Score <= old.Score) || (a.onlyLess && m.Score >= old.Score)):
			continue
		case old != nil && m.Score == old.Score:
		case again:
			old.Score = m.Score + 0 // Adding 0 turns a score of -0 into 0.
			changes++
		default:
			pending[string(m.Name)] = len(added)
			added = append(added, member{Name: m.Name, Score: m.Score + 0})
			changes++
			if at >= 0 {
				moved = append(moved, at)
			}
		}
		if a.increment {
			last = new(m)
		}
	}
	if len(added) > 0 {
		v.remove(moved...)
		v.merge(added)
	}
	switch {
	case a.increment:
		return scoreOf(last)
	case a.countChanged:
		return count(changes)
	}
	return count(len(v.members) - v.found)
}

// parseZPop is the parser of ZPOPMIN and ZPOPMAX.
func (from end) parseZPop(c *call) command.Task {
	c.require(!c.has(3), command.SyntaxError)
	n, many := c.optionalCount(2)
	return c.shrink(func(v *value) resp.Reply {
		items := parts(v.pop(n, from), nameOf, scoreOf)
		if many {
			return resp.Pairs(items...)
		}
		return resp.Array(items...)
	})
}

// parseRank is the parser of ZRANK and ZREVRANK.
func (from end) parseRank(c *call) command.Task {
	name := c.env.Own(c.args[2])
	withScore := c.has(3)
	c.requireArity(!c.has(4))
	c.require(!withScore || c.is(3, "withscore"), command.SyntaxError)
	return c.read(func(v *value) resp.Reply {
		switch i := v.position(name); {
		case i < 0 && withScore:
			return resp.NullArray()
		case i < 0:
			return resp.Null()
		case withScore:
			return resp.Array(count(v.countFrom(from, i)), scoreOf(&v.members[i]))
		default:
			return count(v.countFrom(from, i))
		}
	})
}

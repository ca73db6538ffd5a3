package collections

import (
	"math"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

func sortedSetCommands() []command.Command {
	zset, one := parsersOf(coord.TypeSortedSet), command.Keys{First: 1, Last: 1}
	inputs, outputAndInputs := command.Keys{Count: 1}, command.Keys{First: 1, Last: 1, Count: 2}
	return []command.Command{
		{Name: "zadd", Arity: -4, Keys: one, Flags: writes, Parser: zset(addScores(addition{}))},
		{Name: "zincrby", Arity: 4, Keys: one, Flags: writes, Parser: zset(addScores(addition{increment: true}))},
		{Name: "zrem", Arity: -3, Keys: one, Flags: writes, Parser: zset(parseRemove)},
		{Name: "zremrangebyrank", Arity: 4, Keys: one, Flags: writes, Parser: zset(byRank.parseRemove)},
		{Name: "zremrangebyscore", Arity: 4, Keys: one, Flags: writes, Parser: zset(byScore.parseRemove)},
		{Name: "zremrangebylex", Arity: 4, Keys: one, Flags: writes, Parser: zset(byName.parseRemove)},
		{Name: "zpopmin", Arity: -2, Keys: one, Flags: writes, Parser: zset(popScores(front))},
		{Name: "zpopmax", Arity: -2, Keys: one, Flags: writes, Parser: zset(popScores(back))},
		{Name: "zmpop", Arity: -4, Keys: inputs, Flags: writes, Parser: zset(popFirst("min", "max", nameAndScore))},

		{Name: "zcard", Arity: 2, Keys: one, Flags: reads, Parser: zset(parseLength)},
		{Name: "zscore", Arity: 3, Keys: one, Flags: reads, Parser: zset(lookUp(scoreOf)),
			Differs: "All commands print the shortest digits of a score. For about one in a hundred long numbers, Redis prints other digits that mean the same. A score of -0 is stored as 0; Redis keeps the sign in a large set."},
		{Name: "zmscore", Arity: -3, Keys: one, Flags: reads, Parser: zset(lookUpEach(scoreOf))},
		{Name: "zrank", Arity: -3, Keys: one, Flags: reads, Parser: zset(rankFrom(front))},
		{Name: "zrevrank", Arity: -3, Keys: one, Flags: reads, Parser: zset(rankFrom(back))},
		{Name: "zcount", Arity: 4, Keys: one, Flags: reads, Parser: zset(byScore.parseCount)},
		{Name: "zlexcount", Arity: 4, Keys: one, Flags: reads, Parser: zset(byName.parseCount)},
		{
			Name: "zrandmember", Arity: -2, Keys: one, Flags: reads,
			Parser: zset(sample("withscores", scoreOf)), Differs: randomDiffers,
		},
		{
			Name: "zscan", Arity: -3, Keys: one, Flags: reads,
			Parser: zset(scan(nameOf, scoreText)), Differs: scanDiffers,
		},

		{Name: "zrange", Arity: -4, Keys: one, Flags: reads, Parser: zset(query{general: true}.parse)},
		{Name: "zrevrange", Arity: -4, Keys: one, Flags: reads, Parser: zset(query{reverse: true}.parse)},
		{Name: "zrangebyscore", Arity: -4, Keys: one, Flags: reads, Parser: zset(query{by: byScore}.parse)},
		{
			Name: "zrevrangebyscore", Arity: -4, Keys: one, Flags: reads,
			Parser: zset(query{by: byScore, reverse: true}.parse),
		},
		{Name: "zrangebylex", Arity: -4, Keys: one, Flags: reads, Parser: zset(query{by: byName}.parse)},
		{
			Name: "zrevrangebylex", Arity: -4, Keys: one, Flags: reads,
			Parser: zset(query{by: byName, reverse: true}.parse),
		},
		{
			Name: "zrangestore", Arity: -5, Keys: command.Keys{First: 1, Last: 2},
			Flags: writes, Parser: zset(parseZRangeStore),
		},

		{Name: "zunion", Arity: -3, Keys: inputs, Flags: reads, Parser: zset(combineSorted(union, listed))},
		{Name: "zinter", Arity: -3, Keys: inputs, Flags: reads, Parser: zset(combineSorted(intersection, listed))},
		{Name: "zdiff", Arity: -3, Keys: inputs, Flags: reads, Parser: zset(combineSorted(difference, listed))},
		{
			Name: "zunionstore", Arity: -4, Keys: outputAndInputs, Flags: writes,
			Parser: zset(combineSorted(union, stored)),
		},
		{
			Name: "zinterstore", Arity: -4, Keys: outputAndInputs, Flags: writes,
			Parser: zset(combineSorted(intersection, stored)),
		},
		{
			Name: "zdiffstore", Arity: -4, Keys: outputAndInputs, Flags: writes,
			Parser: zset(combineSorted(difference, stored)),
		},
		{Name: "zintercard", Arity: -3, Keys: inputs, Flags: reads, Parser: zset(combineSorted(intersection, counted))},
	}
}

func scoreText(m *member) resp.Reply { return resp.Bulk(resp.AppendDouble(nil, m.Score)) }

func nameAndScore(m *member) resp.Reply { return resp.Array(nameOf(m), scoreOf(m)) }

// addition is the options of ZADD.
type addition struct {
	onlyNew, onlyOld, onlyGreater, onlyLess, countChanged, increment bool
}

// parse reads the options of ZADD, such as NX, and returns the position of the first score among the arguments.
func (a *addition) parse(c *call) int {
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
			c.require(!(a.onlyNew && (a.onlyGreater || a.onlyLess) || a.onlyGreater && a.onlyLess),
				"ERR GT, LT, and/or NX options at the same time are not compatible")
			c.require(!a.increment || !c.has(i+2), "ERR INCR option supports a single increment-element pair")
			return i
		}
	}
}

// addScores returns the parser of ZADD or ZINCRBY.
func addScores(implied addition) func(*call) command.Task {
	return func(c *call) command.Task {
		a := implied
		from := a.parse(c)
		pairs := c.own(from)
		members := make([]member, len(pairs)/2)
		for i := range members {
			members[i] = member{Name: pairs[2*i+1], Score: c.score(from+2*i, command.NotFloatError)}
		}
		return c.write(func(v *value) resp.Reply { return a.apply(v, members) })
	}
}

func (a *addition) apply(v *value, members []member) resp.Reply {
	changes, last := 0, (*member)(nil) // last is the latest member that options such as NX or GT did not skip.
	var moved []int
	var added []member
	pending := map[string]int{} // pending maps each new name to its index in added, so that the set is reordered only once.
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
		case old != nil && (a.onlyGreater && m.Score <= old.Score || a.onlyLess && m.Score >= old.Score):
			continue
		case old != nil && m.Score == old.Score:
		case again:
			old.Score = m.Score + 0 // Adding 0 turns a score of -0 into 0.
			changes++
		default:
			pending[string(m.Name)], added = len(added), append(added, member{Name: m.Name, Score: m.Score + 0})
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

// popScores returns the parser of ZPOPMIN or ZPOPMAX.
func popScores(from end) func(*call) command.Task {
	return func(c *call) command.Task {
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
}

// rankFrom returns the parser of ZRANK or ZREVRANK.
func rankFrom(from end) func(*call) command.Task {
	return func(c *call) command.Task {
		name, withScore := c.env.Own(c.args[2]), c.has(3)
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
}

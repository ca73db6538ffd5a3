package collections

import (
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

func setCommands() []command.Command {
	one, two, inputs := shapesOf(coord.TypeSet)
	all := shape{coord.TypeSet, command.Keys{First: 1, Last: -1}}
	return []command.Command{
		one.writes("sadd", -3, parseSAdd),
		one.writes("srem", -3, parseRemove),
		one.writes("spop", -2, parseSPop),
		two.writes("smove", 4, parseSMove),

		one.reads("scard", 2, parseLength),
		one.reads("sismember", 3, lookUp(existence)),
		one.reads("smismember", -3, lookUpEach(existence)),
		one.reads("smembers", 2, listAll(resp.Set, nameOf)).
			Except("The order, which Redis does not promise, may be another one."),
		one.reads("srandmember", -2, sample("", nil)).Except(randomDiffers),
		one.reads("sscan", -3, scan(nameOf)).Except(scanDiffers),

		all.reads("sunion", -2, union.parseSets),
		all.reads("sinter", -2, intersection.parseSets),
		all.reads("sdiff", -2, difference.parseSets),
		all.writes("sunionstore", -3, union.parseSetsStore),
		all.writes("sinterstore", -3, intersection.parseSetsStore),
		all.writes("sdiffstore", -3, difference.parseSetsStore),
		inputs.reads("sintercard", -3, parseSInterCard),
	}
}

func parseSAdd(c *call) command.Task {
	added := c.own(2)
	return c.write(func(v *value) resp.Reply {
		for _, name := range added {
			v.addNew(member{Name: name})
		}
		return count(len(v.members) - v.found)
	})
}

func parseSMove(c *call) command.Task {
	keys := c.keys(1, 3)
	name := c.own(3)[0]
	return c.multiKey(nil, keys, func(vs *values) resp.Reply {
		from := vs.open(keys[0])
		if len(from.members) == 0 {
			return count(0)
		}
		to := vs.open(keys[1])
		i := from.position(name)
		if i >= 0 && from != to && !vs.failure.IsError() {
			from.remove(i)
			to.addNew(member{Name: name})
		}
		return resp.Boolean(i >= 0)
	})
}

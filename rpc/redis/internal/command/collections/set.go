package collections

import (
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

func setCommands() []command.Command {
	set, one, all := parsersOf(coord.TypeSet), command.Keys{First: 1, Last: 1}, command.Keys{First: 1, Last: -1}
	return []command.Command{
		{Name: "sadd", Arity: -3, Keys: one, Flags: writes, Parser: set(parseSAdd)},
		{Name: "srem", Arity: -3, Keys: one, Flags: writes, Parser: set(parseRemove)},
		{Name: "spop", Arity: -2, Keys: one, Flags: writes, Parser: set(parseSPop)},
		{Name: "smove", Arity: 4, Keys: command.Keys{First: 1, Last: 2}, Flags: writes, Parser: set(parseSMove)},

		{Name: "scard", Arity: 2, Keys: one, Flags: reads, Parser: set(parseLength)},
		{Name: "sismember", Arity: 3, Keys: one, Flags: reads, Parser: set(lookUp(existence))},
		{Name: "smismember", Arity: -3, Keys: one, Flags: reads, Parser: set(lookUpEach(existence))},
		{Name: "smembers", Arity: 2, Keys: one, Flags: reads, Parser: set(listAll(resp.Set, nameOf)),
			Differs: "The order, which Redis does not promise, may be another one."},
		{Name: "srandmember", Arity: -2, Keys: one, Flags: reads, Parser: set(sample("", nil)), Differs: randomDiffers},
		{Name: "sscan", Arity: -3, Keys: one, Flags: reads, Parser: set(scan(nameOf)), Differs: scanDiffers},

		{Name: "sunion", Arity: -2, Keys: all, Flags: reads, Parser: set(union.parseSets)},
		{Name: "sinter", Arity: -2, Keys: all, Flags: reads, Parser: set(intersection.parseSets)},
		{Name: "sdiff", Arity: -2, Keys: all, Flags: reads, Parser: set(difference.parseSets)},
		{Name: "sunionstore", Arity: -3, Keys: all, Flags: writes, Parser: set(union.parseSetsStore)},
		{Name: "sinterstore", Arity: -3, Keys: all, Flags: writes, Parser: set(intersection.parseSetsStore)},
		{Name: "sdiffstore", Arity: -3, Keys: all, Flags: writes, Parser: set(difference.parseSetsStore)},
		{Name: "sintercard", Arity: -3, Keys: command.Keys{Count: 1}, Flags: reads, Parser: set(parseSInterCard)},
	}
}

func parseSAdd(c *call) command.Task {
	added := c.own(2)
	return c.write(func(v *value) resp.Reply {
		for _, name := range added {
			if v.find(name) == nil {
				v.add(member{Name: name})
			}
		}
		return count(len(v.members) - v.found)
	})
}

func parseSMove(c *call) command.Task {
	keys, name := c.keys(1, 3), c.own(3)[0]
	return c.multiKey(nil, keys, func(vs *values) resp.Reply {
		from := vs.open(keys[0])
		if len(from.members) == 0 {
			return count(0)
		}
		to, i := vs.open(keys[1]), from.position(name)
		if i >= 0 && from != to && !vs.failure.IsError() {
			from.remove(i)
			if to.find(name) == nil {
				to.add(member{Name: name})
			}
		}
		return resp.Boolean(i >= 0)
	})
}

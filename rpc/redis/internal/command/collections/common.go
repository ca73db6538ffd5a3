package collections

import (
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// parseLength is the parser of HLEN, SCARD, ZCARD and LLEN.
func parseLength(c *call) command.Task {
	return c.read(func(v *value) resp.Reply { return count(len(v.members)) })
}

// lookUp returns the parser of a command like HGET or SISMEMBER, which looks up one member.
// The function p makes the reply.
func lookUp(p part) parser {
	return func(c *call) command.Task {
		name := c.env.Own(c.args[2])
		return c.read(func(v *value) resp.Reply { return p(v.find(name)) })
	}
}

// lookUpEach returns the parser of a command like HMGET, which looks up several members.
// The function p makes each reply.
func lookUpEach(p part) parser {
	return func(c *call) command.Task {
		wanted := c.own(2)
		return c.read(func(v *value) resp.Reply {
			items := make([]resp.Reply, len(wanted))
			for i, name := range wanted {
				items[i] = p(v.find(name))
			}
			return resp.Array(items...)
		})
	}
}

// listAll returns the parser of a command like HGETALL, which replies with the names or values of all members.
func listAll(reply func(...resp.Reply) resp.Reply, which ...part) parser {
	return func(c *call) command.Task {
		return c.read(func(v *value) resp.Reply { return reply(parts(v.ordered(), which...)...) })
	}
}

// parseRemove is the parser of HDEL, SREM and ZREM.
func parseRemove(c *call) command.Task {
	unwanted := c.own(2)
	return c.shrink(func(v *value) resp.Reply {
		var positions []int
		for _, name := range unwanted {
			if i := v.position(name); i >= 0 {
				positions = append(positions, i)
			}
		}
		return count(v.remove(positions...))
	})
}

// keyCount returns the argument "numkeys" of SINTERCARD, LMPOP and ZMPOP.
func (c *call) keyCount() int64 { return c.atLeast(1, 1, "ERR numkeys should be greater than 0") }

// popFirst returns the parser of LMPOP or ZMPOP. frontWord and backWord are the options for the ends,
// such as MIN and MAX.
func popFirst(frontWord, backWord string, item part) parser {
	return func(c *call) command.Task {
		n := c.keyCount()
		if !c.require(n > 0 && n <= int64(len(c.args)-3), command.SyntaxError) {
			return command.Task{}
		}
		i := 2 + int(n)
		most := int64(1)
		keys := c.keys(2, i)
		from := end(c.either(i, frontWord, backWord))
		i++
		if c.is(i, "count") && c.has(i+1) {
			most = c.atLeast(i+1, 1, "ERR count should be greater than 0")
			i += 2
		}
		c.require(!c.has(i), command.SyntaxError)
		return c.multiKey(nil, keys, func(vs *values) resp.Reply {
			for _, key := range keys {
				if popped := vs.open(key).pop(most, from); len(popped) > 0 {
					return resp.Array(resp.String(command.ClientKey(key)), resp.Array(parts(popped, item)...))
				}
			}
			return resp.NullArray()
		})
	}
}

package collections

import (
	"maps"
	"slices"
	"strconv"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

func hashCommands() []command.Command {
	one, _, _ := shapesOf(coord.TypeHash)
	return []command.Command{
		one.writes("hset", -4, setFields(count)),
		one.writes("hmset", -4, setFields(func(int) resp.Reply { return resp.OK() })),
		one.writes("hsetnx", 4, parseHSetNX),
		one.writes("hincrby", 4, parseHIncrBy),
		one.writes("hincrbyfloat", 4, parseHIncrByFloat),
		one.writes("hdel", -3, parseRemove),
		one.writes("hgetdel", -5, parseHGetDel),

		one.reads("hget", 3, lookUp(valueOf)),
		one.reads("hmget", -3, lookUpEach(valueOf)),
		one.reads("hexists", 3, lookUp(existence)),
		one.reads("hstrlen", 3, lookUp(valueLength)),
		one.reads("hlen", 2, parseLength),
		one.reads("hkeys", 2, listAll(resp.Array, nameOf)),
		one.reads("hvals", 2, listAll(resp.Array, valueOf)),
		one.reads("hgetall", 2, listAll(resp.Map, nameOf, valueOf)).
			Except("The fields are in the order in which they were added. " +
				"Redis keeps that order only in a small hash."),
		one.reads("hrandfield", -2, sample("withvalues", valueOf)).Except(randomDiffers),
		one.reads("hscan", -3, scan(nameOf, valueOf)).Except(scanDiffers),
	}
}

func valueLength(m *member) resp.Reply {
	if m == nil {
		return count(0)
	}
	return count(len(m.Value))
}

// setFields returns the parser of HSET or HMSET.
func setFields(reply func(added int) resp.Reply) parser {
	return func(c *call) command.Task {
		c.requireArity(len(c.args)%2 == 0)
		pairs := c.own(2)
		return c.write(func(v *value) resp.Reply {
			for i := 0; i < len(pairs); i += 2 {
				v.put(member{Name: pairs[i], Value: pairs[i+1]})
			}
			return reply(len(v.members) - v.found)
		})
	}
}

func parseHSetNX(c *call) command.Task {
	pair := c.own(2)
	return c.write(func(v *value) resp.Reply {
		v.addNew(member{Name: pair[0], Value: pair[1]})
		return resp.Boolean(v.changed)
	})
}

func parseHGetDel(c *call) command.Task {
	c.require(c.is(2, "fields"), "ERR Mandatory argument FIELDS is missing or not at the right position")
	n := c.atLeast(3, 1, "ERR Number of fields must be a positive integer")
	c.require(n == int64(len(c.args)-4), "ERR The `numfields` parameter must match the number of arguments")
	fields := c.own(4)
	rejection := c.postpone()
	return c.shrink(func(v *value) resp.Reply {
		if rejection != "" {
			return resp.Error(rejection)
		}
		values := make([]resp.Reply, len(fields))
		taken := map[int]bool{}
		for i, field := range fields {
			if at := v.position(field); at >= 0 && !taken[at] {
				values[i] = valueOf(&v.members[at])
				taken[at] = true
			}
		}
		v.remove(slices.Collect(maps.Keys(taken))...)
		return resp.Array(values...)
	})
}

// number returns the value of a field, or "0" if the field is missing.
func (v *value) number(field []byte) []byte {
	if m := v.find(field); m != nil {
		return m.Value
	}
	return []byte("0")
}

func parseHIncrBy(c *call) command.Task {
	field := c.own(2)[0]
	by := c.integer(3)
	return c.write(func(v *value) resp.Reply {
		number, valid := entry.ParseNumber(v.number(field))
		sum := number + by
		switch {
		case !valid:
			return resp.Error("ERR hash value is not an integer")
		case sum < number != (by < 0):
			return resp.Error("ERR increment or decrement would overflow")
		}
		v.put(member{Name: field, Value: strconv.AppendInt(nil, sum, 10)})
		return resp.Integer(sum)
	})
}

func parseHIncrByFloat(c *call) command.Task {
	field := c.own(2)[0]
	by, valid := command.ParseLongDouble(c.args[3])
	c.require(valid, command.NotFloatError)
	c.require(!by.IsInf(), "ERR value is NaN or Infinity")
	return c.write(func(v *value) resp.Reply {
		number, valid := command.ParseLongDouble(v.number(field))
		if !valid {
			return resp.Error("ERR hash value is not a float")
		}
		sum, finite := number.Add(by)
		if !finite {
			return resp.Error("ERR increment would produce NaN or Infinity")
		}
		text := sum.Text()
		v.put(member{Name: field, Value: text})
		return resp.Bulk(text)
	})
}

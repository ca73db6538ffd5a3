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
	hash, one := parsersOf(coord.TypeHash), command.Keys{First: 1, Last: 1}
	return []command.Command{
		{Name: "hset", Arity: -4, Keys: one, Flags: writes, Parser: hash(setFields(count))},
		{
			Name: "hmset", Arity: -4, Keys: one, Flags: writes,
			Parser: hash(setFields(func(int) resp.Reply { return resp.OK() })),
		},
		{Name: "hsetnx", Arity: 4, Keys: one, Flags: writes, Parser: hash(parseHSetNX)},
		{Name: "hincrby", Arity: 4, Keys: one, Flags: writes, Parser: hash(parseHIncrBy)},
		{Name: "hincrbyfloat", Arity: 4, Keys: one, Flags: writes, Parser: hash(parseHIncrByFloat)},
		{Name: "hdel", Arity: -3, Keys: one, Flags: writes, Parser: hash(parseRemove)},
		{Name: "hgetdel", Arity: -5, Keys: one, Flags: writes, Parser: hash(parseHGetDel)},

		{Name: "hget", Arity: 3, Keys: one, Flags: reads, Parser: hash(lookUp(valueOf))},
		{Name: "hmget", Arity: -3, Keys: one, Flags: reads, Parser: hash(lookUpEach(valueOf))},
		{Name: "hexists", Arity: 3, Keys: one, Flags: reads, Parser: hash(lookUp(existence))},
		{Name: "hstrlen", Arity: 3, Keys: one, Flags: reads, Parser: hash(lookUp(valueLength))},
		{Name: "hlen", Arity: 2, Keys: one, Flags: reads, Parser: hash(parseLength)},
		{Name: "hkeys", Arity: 2, Keys: one, Flags: reads, Parser: hash(listAll(resp.Array, nameOf))},
		{Name: "hvals", Arity: 2, Keys: one, Flags: reads, Parser: hash(listAll(resp.Array, valueOf))},
		{Name: "hgetall", Arity: 2, Keys: one, Flags: reads, Parser: hash(listAll(resp.Map, nameOf, valueOf)),
			Differs: "The fields are in the order in which they were added. Redis keeps that order only in a small hash."},
		{
			Name: "hrandfield", Arity: -2, Keys: one, Flags: reads,
			Parser: hash(sample("withvalues", valueOf)), Differs: randomDiffers,
		},
		{Name: "hscan", Arity: -3, Keys: one, Flags: reads, Parser: hash(scan(nameOf, valueOf)), Differs: scanDiffers},
	}
}

func valueLength(m *member) resp.Reply {
	if m == nil {
		return count(0)
	}
	return count(len(m.Value))
}

// setFields returns the parser of HSET or HMSET.
func setFields(reply func(added int) resp.Reply) func(*call) command.Task {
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
		if v.find(pair[0]) == nil {
			v.add(member{Name: pair[0], Value: pair[1]})
		}
		return resp.Boolean(v.changed)
	})
}

func parseHGetDel(c *call) command.Task {
	c.require(c.is(2, "fields"), "ERR Mandatory argument FIELDS is missing or not at the right position")
	n := c.atLeast(3, 1, "ERR Number of fields must be a positive integer")
	c.require(n == int64(len(c.args)-4), "ERR The `numfields` parameter must match the number of arguments")
	fields, rejection := c.own(4), c.postpone()
	return c.shrink(func(v *value) resp.Reply {
		if rejection != "" {
			return resp.Error(rejection)
		}
		values, taken := make([]resp.Reply, len(fields)), map[int]bool{}
		for i, field := range fields {
			if at := v.position(field); at >= 0 && !taken[at] {
				values[i], taken[at] = valueOf(&v.members[at]), true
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
	field, by := c.own(2)[0], c.integer(3)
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

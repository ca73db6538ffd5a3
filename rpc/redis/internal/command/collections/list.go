package collections

import (
	"bytes"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

func listCommands() []command.Command {
	one, two, inputs := shapesOf(coord.TypeList)
	return []command.Command{
		one.writes("lpush", -3, pushing{to: front, creates: true}.parse),
		one.writes("rpush", -3, pushing{to: back, creates: true}.parse),
		one.writes("lpushx", -3, pushing{to: front}.parse),
		one.writes("rpushx", -3, pushing{to: back}.parse),
		one.writes("linsert", 5, parseLInsert),
		one.writes("lset", 4, parseLSet).
			Except("An index beyond 32 bits is out of range. Redis may ignore its upper bits."),
		one.writes("lpop", -2, front.parsePop),
		one.writes("rpop", -2, back.parsePop),
		inputs.writes("lmpop", -4, popFirst("left", "right", nameOf)),
		one.writes("lrem", 4, parseLRem),
		one.writes("ltrim", 4, parseLTrim),
		two.writes("lmove", 5, parseLMove),
		two.writes("rpoplpush", 3, func(c *call) command.Task { return c.move(back, front) }),

		one.reads("llen", 2, parseLength),
		one.reads("lindex", 3, parseLIndex),
		one.reads("lrange", 4, parseLRange),
		one.reads("lpos", -3, parseLPos),
	}
}

// push adds items to an end of a list, one after another.
func (v *value) push(to end, items ...[]byte) {
	added := make([]member, len(items))
	for i, item := range items {
		added[i].Name = item
	}
	at := len(v.members)
	if to == front {
		slices.Reverse(added)
		at = 0
	}
	v.visit(len(v.members) - at)
	v.replace(slices.Insert(v.members, at, added...))
}

// pushing describes LPUSH, RPUSH, LPUSHX or RPUSHX.
type pushing struct {
	to      end
	creates bool // creates is set if the command creates a missing key.
}

func (p pushing) parse(c *call) command.Task {
	items := c.own(2)
	return c.write(func(v *value) resp.Reply {
		if p.creates || len(v.members) > 0 {
			v.push(p.to, items...)
		}
		return count(len(v.members))
	})
}

func parseLInsert(c *call) command.Task {
	before := c.either(2, "before", "after")
	items := c.own(3)
	return c.write(func(v *value) resp.Reply {
		i := v.position(items[0])
		switch {
		case len(v.members) == 0:
			return count(0)
		case i < 0:
			return count(-1)
		case !before:
			i++
		}
		v.replace(slices.Insert(v.members, i, member{Name: items[1]}))
		return count(len(v.members))
	})
}

// item returns the list item at an index, or nil. A negative index counts from the end.
func (v *value) item(index int64) *member {
	if index < 0 {
		index += int64(len(v.members))
	}
	if index < 0 || index >= int64(len(v.members)) {
		return nil
	}
	return &v.members[index]
}

func parseLIndex(c *call) command.Task {
	index := c.integer(2)
	rejection := c.postpone()
	return c.read(func(v *value) resp.Reply {
		if len(v.members) > 0 && rejection != "" {
			return resp.Error(rejection)
		}
		return nameOf(v.item(index))
	})
}

func parseLSet(c *call) command.Task {
	index := c.integer(2)
	item := c.own(3)[0]
	rejection := c.postpone()
	return c.write(func(v *value) resp.Reply {
		old := v.item(index)
		switch {
		case len(v.members) == 0:
			return resp.Error("ERR no such key")
		case rejection != "":
			return resp.Error(rejection)
		case old == nil:
			return resp.Error("ERR index out of range")
		}
		old.Name = item
		v.changed = true
		return resp.OK()
	})
}

// parsePop is the parser of LPOP and RPOP.
func (from end) parsePop(c *call) command.Task {
	c.requireArity(!c.has(3))
	n, many := c.optionalCount(2)
	return c.shrink(func(v *value) resp.Reply {
		switch {
		case !many:
			return nameOf(first(v.pop(1, from)))
		case len(v.members) == 0:
			return resp.NullArray()
		}
		return names(v.pop(n, from))
	})
}

func parseLMove(c *call) command.Task {
	return c.move(end(c.either(3, "left", "right")), end(c.either(4, "left", "right")))
}

// move returns a command like LMOVE, which moves a list item from the first key to the second.
func (c *call) move(from, to end) command.Task {
	keys := c.keys(1, 3)
	return c.multiKey(nil, keys, func(vs *values) resp.Reply {
		source := vs.open(keys[0])
		if len(source.members) == 0 {
			return resp.Null()
		}
		target := vs.open(keys[1])
		if vs.failure.IsError() {
			return vs.failure
		}
		item := first(source.pop(1, from))
		target.push(to, item.Name)
		return nameOf(item)
	})
}

func parseLRange(c *call) command.Task {
	find := c.span(2, byRank, false)
	return c.read(func(v *value) resp.Reply {
		from, to := find(v)
		return names(v.members[from:to])
	})
}

func parseLTrim(c *call) command.Task {
	find := c.span(2, byRank, false)
	return c.shrink(func(v *value) resp.Reply {
		if from, to := find(v); to-from < len(v.members) {
			v.replace(v.members[from:to])
		}
		return resp.OK()
	})
}

// indexesOf returns the indexes of an item, in the order of a search from one end. The search ends after most
// matches, unless most is 0.
func (v *value) indexesOf(item []byte, from end, most int64) (indexes []int) {
	n := 0
	for ; n < len(v.members) && (most == 0 || int64(len(indexes)) < most); n++ {
		if i := v.countFrom(from, n); bytes.Equal(v.members[i].Name, item) {
			indexes = append(indexes, i)
		}
	}
	v.compare(item, n)
	return indexes
}

func parseLRem(c *call) command.Task {
	n := c.signedCount(2)
	item := c.env.Own(c.args[3])
	return c.shrink(func(v *value) resp.Reply {
		return count(v.remove(v.indexesOf(item, n >= 0, max(n, -n))...))
	})
}

func parseLPos(c *call) command.Task {
	item := c.env.Own(c.args[2])
	rank := int64(1)
	most := int64(-1)
	examined := int64(0)
	for i := 3; c.has(i) && c.require(c.has(i+1), command.SyntaxError); i += 2 {
		switch {
		case c.is(i, "rank"):
			rank = c.signedCount(i + 1)
			c.require(rank != 0, "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... "+
				"or use negative to start from the end of the list")
		case c.is(i, "count"):
			most = c.atLeast(i+1, 0, "ERR COUNT can't be negative")
		case c.require(c.is(i, "maxlen"), command.SyntaxError):
			examined = c.atLeast(i+1, 0, "ERR MAXLEN can't be negative")
		}
	}
	from := end(rank > 0)
	return c.read(func(v *value) resp.Reply {
		indexes := v.indexesOf(item, from, 0)
		found := []resp.Reply{}
		skipped := min(max(rank, -rank)-1, int64(len(indexes)))
		for _, i := range indexes[skipped:] {
			full := most > 0 && int64(len(found)) == most
			if !full && (examined == 0 || int64(v.countFrom(from, i)) < examined) {
				found = append(found, count(i))
			}
		}
		switch {
		case most >= 0:
			return resp.Array(found...)
		case len(found) == 0:
			return resp.Null()
		}
		return found[0]
	})
}

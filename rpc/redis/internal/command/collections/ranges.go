package collections

import (
	"bytes"
	"cmp"
	"slices"
	"sort"

	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// measure says whether a range in a sorted set is given by rank, by score or by name.
type measure uint8

const (
	byRank measure = iota
	byScore
	byName
)

// span finds the indexes [from, to) of a range of members in a sorted set. A reverse range counts from the last member.
type span func(v *value) (from, to int)

// ranks converts an inclusive range, whose negative positions count from the end, to the indexes
// [from, to) of n members.
func ranks(start, stop int64, n int) (from, to int) {
	if start < 0 {
		start = max(start+int64(n), 0)
	}
	if stop < 0 {
		stop += int64(n)
	}
	stop = min(stop, int64(n)-1)
	if start > stop {
		return 0, 0
	}
	return int(start), int(stop) + 1
}

// bound is an end of a range of scores or names.
type bound struct {
	compare   func(m *member) int // compare orders a member relative to the bound.
	exclusive bool
}

// admits reports whether a member lies on one side of the bound: 1 for above, -1 for below.
func (b bound) admits(m *member, side int) bool {
	order := b.compare(m)
	return order == side || (order == 0 && !b.exclusive)
}

func (c *call) scoreBound(i int) bound {
	text, exclusive := bytes.CutPrefix(c.args[i], []byte("("))
	score, valid := scoreLimit(text)
	c.require(valid, "ERR min or max is not a float")
	return bound{func(m *member) int { return cmp.Compare(m.Score, score) }, exclusive}
}

func (c *call) nameBound(i int) bound {
	text := c.env.Own(c.args[i])
	switch string(text) {
	case "-":
		return bound{compare: func(*member) int { return 1 }}
	case "+":
		return bound{compare: func(*member) int { return -1 }}
	}
	exclusive := bytes.HasPrefix(text, []byte("("))
	c.require(exclusive || bytes.HasPrefix(text, []byte("[")), "ERR min or max not valid string range item")
	return bound{func(m *member) int { return bytes.Compare(m.Name, text[1:]) }, exclusive}
}

// span parses the arguments i and i+1 as the ends of a range in a sorted set.
// If reverse is set, the greater end is first.
func (c *call) span(i int, by measure, reverse bool) span {
	if by == byRank {
		start := c.integer(i)
		stop := c.integer(i + 1)
		return func(v *value) (from, to int) { return ranks(start, stop, len(v.members)) }
	}
	read := c.scoreBound
	onward := 1
	if by == byName {
		read = c.nameBound
	}
	if reverse {
		onward = -1
	}
	start := read(i)
	stop := read(i + 1)
	return func(v *value) (from, to int) {
		n := len(v.members)
		at := func(i int) *member { return &v.members[v.countFrom(end(!reverse), i)] }
		if n == 0 || !start.admits(at(n-1), onward) || !stop.admits(at(0), -onward) {
			return 0, 0
		}
		if by == byScore || at(0).Score == at(n-1).Score {
			from = sort.Search(n, func(i int) bool { return start.admits(at(i), onward) })
			return from, from + sort.Search(n-from, func(i int) bool { return !stop.admits(at(from+i), -onward) })
		}
		// The scores differ, so the members are not sorted by name. A linear search gives the result that Redis gives
		// for a small sorted set.
		v.keys.Charge(v.bytes)
		for !start.admits(at(from), onward) {
			from++
		}
		for to = from; to < n && stop.admits(at(to), -onward); {
			to++
		}
		return from, to
	}
}

// parseCount is the parser of ZCOUNT and ZLEXCOUNT.
func (by measure) parseCount(c *call) command.Task {
	find := c.span(2, by, false)
	return c.read(func(v *value) resp.Reply {
		from, to := find(v)
		return count(to - from)
	})
}

// parseRemove is the parser of the ZREMRANGEBY commands.
func (by measure) parseRemove(c *call) command.Task {
	find := c.span(2, by, false)
	return c.shrink(func(v *value) resp.Reply {
		from, to := find(v)
		v.cut(from, to)
		return count(to - from)
	})
}

// query holds the arguments of ZRANGE and similar commands.
type query struct {
	general       bool // general is set if options such as BYSCORE and REV are allowed, as in ZRANGE.
	by            measure
	reverse       bool
	withScores    bool
	offset, limit int64 // A negative limit means no limit.
	find          span
}

// read parses the arguments of a command like ZRANGE: the range, starting at position at, and the options after it.
func (q *query) read(c *call, at int, out output) {
	q.limit = -1
	for i := at + 2; c.has(i); i++ {
		switch {
		case out == listed && c.is(i, "withscores"):
			q.withScores = true
		case c.is(i, "limit") && c.has(i+2):
			q.offset = c.integer(i + 1)
			q.limit = c.integer(i + 2)
			i += 2
		case q.general && !q.reverse && c.is(i, "rev"):
			q.reverse = true
		case q.general && q.by == byRank && c.is(i, "byscore"):
			q.by = byScore
		case c.require(q.general && q.by == byRank && c.is(i, "bylex"), command.SyntaxError):
			q.by = byName
		}
	}
	c.require(q.by != byRank ||
		q.limit == -1, "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")
	c.require(q.by != byName || !q.withScores, "ERR syntax error, WITHSCORES not supported in combination with BYLEX")
	q.find = c.span(at, q.by, q.reverse)
	if q.by == byRank {
		q.offset = 0
	}
}

// pick returns a copy of the members of the sorted set v that a command like ZRANGE selects.
func (q *query) pick(v *value) []member {
	from, to := q.find(v)
	if q.offset < 0 || q.offset >= int64(to-from) {
		return nil
	}
	from += int(q.offset)
	if q.limit >= 0 && q.limit < int64(to-from) {
		to = from + int(q.limit)
	}
	return v.slice(end(!q.reverse), from, to)
}

// parse is the parser of a command whose name implies the options in q, such as ZREVRANGEBYSCORE.
func (q query) parse(c *call) command.Task {
	q.read(c, 2, listed)
	return c.read(func(v *value) resp.Reply { return listing(q.pick(v), q.withScores, scoreOf) })
}

func parseZRangeStore(c *call) command.Task {
	to := c.keys(1, 2)
	from := c.keys(2, 3)
	q := query{general: true}
	q.read(c, 3, stored)
	return c.multiKey(from, to, func(vs *values) resp.Reply {
		members := q.pick(vs.open(from[0]))
		if q.reverse {
			slices.Reverse(members)
		}
		return vs.overwrite(to[0], members)
	})
}

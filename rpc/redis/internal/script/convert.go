package script

import (
	"strings"

	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// tagged returns a table with one field. Such tables stand for the replies that Lua has no type for.
func tagged(m *lua.Machine, tag, v lua.Value) *lua.Table {
	t := m.NewTable()
	m.Set(t, tag, v)
	return t
}

// toValue converts the reply of a command for a script.
func toValue(m *lua.Machine, r *resp.Reply, resp3 bool) lua.Value {
	items := r.Elements()
	m.Spend(8)
	if len(items) == 0 {
		m.Allocate(r.Size())
	}
	switch kind := r.Kind(); {
	case kind == resp.KindNull || kind == resp.KindNullArray:
		if resp3 {
			return nil
		}
		return false
	case kind == resp.KindInteger:
		return float64(r.Int())
	case kind == resp.KindStatus:
		return tagged(m, "ok", r.Text())
	case kind == resp.KindError:
		return tagged(m, "err", r.Text())
	case kind == resp.KindDouble && resp3:
		f, _ := m.ToNumber(r.Text())
		return tagged(m, "double", f)
	case kind == resp.KindBulk || kind == resp.KindVerbatim || kind == resp.KindDouble:
		return r.Text()
	}
	t := m.NewTable()
	item := func(i int) lua.Value { return toValue(m, &items[i], resp3) }
	switch kind := r.Kind(); {
	case !resp3 || kind == resp.KindArray:
		for i := range items {
			m.SetAt(t, i+1, item(i))
		}
	case kind == resp.KindPairs:
		for i := range len(items) / 2 {
			m.SetAt(t, i+1, m.NewTable(item(2*i), item(2*i+1)))
		}
	case kind == resp.KindSet:
		for i := range items {
			m.Set(t, item(i), true)
		}
		return tagged(m, "set", t)
	default:
		for i := range len(items) / 2 {
			m.Set(t, item(2*i), item(2*i+1))
		}
		return tagged(m, "map", t)
	}
	return t
}

// replier converts the result of a script to a reply. Metatables are ignored, so no code of the script runs.
type replier struct {
	*lua.Machine
	bytes int
}

// count adds the given number of bytes to the size of the reply, and charges the script's memory budget.
func (r *replier) count(bytes int) {
	r.bytes += resp.ItemBytes + bytes
	if r.bytes > MaxReplyBytes {
		lua.Abort(&lua.BoundError{Limit: MaxReplyBytes, Unit: "bytes in its reply"})
	}
	r.Allocate(3*resp.ItemBytes + bytes) // The factor 3 covers the copies that a growing array leaves behind.
}

func (r *replier) reply(v lua.Value, depth int) resp.Reply {
	text, _ := v.(string)
	r.count(len(text))
	switch v := v.(type) {
	case string:
		return resp.String(v)
	case float64:
		return resp.Integer(lua.Truncate(v))
	case bool:
		if lua.Private[session](r.Machine).resp3 {
			return resp.Truth(v)
		} else if v {
			return resp.Integer(1)
		}
	case *lua.Table:
		if depth > MaxReplyDepth {
			lua.Abort(&lua.BoundError{Limit: MaxReplyDepth, Unit: "levels in its reply"})
		}
		return r.table(v, depth)
	}
	return resp.Null()
}

// line returns a string field of a table as a single line, and whether the field is a string.
func (r *replier) line(t *lua.Table, tag lua.Value) (string, bool) {
	text, found := r.Get(t, tag).(string)
	if found {
		r.count(len(text))
		r.Allocate(len(text))
	}
	return strings.ReplaceAll(strings.ReplaceAll(lua.BeforeNUL(text), "\r", " "), "\n", " "), found
}

func (r *replier) table(t *lua.Table, depth int) resp.Reply {
	if text, found := r.line(t, "err"); found {
		return resp.Error(text)
	}
	if text, found := r.line(t, "ok"); found {
		return resp.Status(text)
	}
	if f, found := r.Get(t, "double").(float64); found {
		return resp.Double(f)
	}
	if text, found := r.line(t, "big_number"); found {
		return resp.BigNumber(text)
	}
	if verbatim, found := r.Get(t, "verbatim_string").(*lua.Table); found {
		_, hasFormat := r.Get(verbatim, "format").(string)
		if text, found := r.Get(verbatim, "string").(string); found && hasFormat {
			r.count(len(text))
			return resp.Verbatim([]byte(text))
		}
	}
	var items []resp.Reply
	if pairs, found := r.Get(t, "map").(*lua.Table); found {
		for key, v := range r.Pairs(pairs) {
			items = append(items, r.reply(key, depth+1), r.reply(v, depth+1))
		}
		return resp.Map(items...)
	}
	if members, found := r.Get(t, "set").(*lua.Table); found {
		for key := range r.Pairs(members) {
			items = append(items, r.reply(key, depth+1))
		}
		return resp.Set(items...)
	}
	for v := r.At(t, 1); v != nil; v = r.At(t, len(items)+1) {
		items = append(items, r.reply(v, depth+1))
	}
	return resp.Array(items...)
}

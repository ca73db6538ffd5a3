package library

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

func basics() fields {
	pairsIterator := lua.Native(next)
	listIterator := lua.Native(nextInList)
	noGarbage := func(c lua.Call) []lua.Value { return c.Return(0.0) }
	return functions{
		"assert": assert, "error": raise, "pcall": pcall, "xpcall": xpcall,
		"select": selectValues, "unpack": unpack, "next": next,
		"tonumber": toNumber, "tostring": toString,
		"getmetatable": getMetatable, "setmetatable": setMetatable,
		"load": load, "loadstring": loadString,
		"type":     func(c lua.Call) []lua.Value { return c.Return(lua.TypeName(c.Any(1))) },
		"pairs":    func(c lua.Call) []lua.Value { return c.Return(pairsIterator, c.Table(1), nil) },
		"ipairs":   func(c lua.Call) []lua.Value { return c.Return(listIterator, c.Table(1), 0.0) },
		"rawequal": func(c lua.Call) []lua.Value { return c.Return(c.Same(c.Any(1), c.Any(2))) },
		"rawget":   func(c lua.Call) []lua.Value { return c.Return(c.Get(c.Table(1), c.Any(2))) },
		"rawset": func(c lua.Call) []lua.Value {
			c.Set(c.Table(1), c.Any(2), c.Any(3))
			return c.Args[:1]
		},
		"collectgarbage": noGarbage, "gcinfo": noGarbage,
	}.with(fields{"_VERSION": "Lua 5.1"})
}

func assert(c lua.Call) []lua.Value {
	if !lua.IsTrue(c.Any(1)) {
		c.Fail("%s", lua.BeforeNUL(c.StringOr(2, "assertion failed!")))
	}
	return c.Args
}

func raise(c lua.Call) []lua.Value {
	if level := c.IntOr(2, 1); level > 0 {
		raiseAt(c, c.Arg(1), level)
	}
	c.Raise(c.Arg(1))
	return nil
}

// raiseAt raises an error. A string is prefixed with the position of the call at the given level.
func raiseAt(c lua.Call, v lua.Value, level int) {
	if text, ok := c.ToString(v); ok {
		where := c.Where(level)
		c.Allocate(len(where) + len(text))
		v = where + text
	}
	c.Raise(v)
}

// pcall differs from plain Lua, as in Redis: if the error is a table with err, pcall returns that field.
func pcall(c lua.Call) []lua.Value {
	var values []lua.Value
	f := c.Any(1)
	raised := c.Protect(func() { values = c.Call(f, c.Args[1:]...) })
	if raised == nil {
		return prepend(c, true, values)
	}
	if t, ok := raised.Value.(*lua.Table); ok {
		if text := c.Index(t, "err"); lua.TypeName(text) == "string" || lua.TypeName(text) == "number" {
			return c.Return(false, text)
		}
	}
	return c.Return(false, raised.Value)
}

func xpcall(c lua.Call) []lua.Value {
	var values []lua.Value
	handler := c.Any(2)
	raised := c.Protect(func() { values = c.Call(c.Args[0]) })
	if raised == nil {
		return prepend(c, true, values)
	}
	// If xpcall's error handler itself raises an error, the handler is called again with the new error,
	// up to this often.
	const attempts = 20
	for range attempts {
		v := raised.Value
		if _, ok := handler.(*lua.Function); !ok {
			break
		}
		raised = c.Protect(func() { v = c.CallOne(handler, v) })
		if raised == nil {
			return c.Return(false, v)
		}
	}
	return c.Return(false, "error in error handling")
}

func selectValues(c lua.Call) []lua.Value {
	if s, ok := c.Arg(1).(string); ok && strings.HasPrefix(s, "#") {
		return c.Return(float64(len(c.Args) - 1))
	}
	n := c.Int(1)
	if n < 0 {
		n += len(c.Args)
	}
	c.Check(n >= 1, 1, "index out of range")
	return c.Args[min(n, len(c.Args)):]
}

func unpack(c lua.Call) []lua.Value {
	t := c.Table(1)
	first := c.IntOr(2, 1)
	last := c.IntOr(3, c.Len(t))
	values := c.Results(max(last-first+1, 0), "too many results to unpack")
	for i := range values {
		values[i] = c.At(t, first+i)
	}
	return values
}

func next(c lua.Call) []lua.Value {
	key, v := c.Next(c.Table(1), c.Arg(2))
	if key == nil {
		return c.Return(nil)
	}
	return c.Return(key, v)
}

func nextInList(c lua.Call) []lua.Value {
	n := c.Int(2) + 1
	if v := c.At(c.Table(1), n); v != nil {
		return c.Return(float64(n), v)
	}
	return nil
}

func toNumber(c lua.Call) []lua.Value {
	base := c.IntOr(2, 10)
	if base == 10 {
		if f, valid := c.ToNumber(c.Any(1)); valid {
			return c.Return(f)
		}
		return c.Return(nil)
	}
	text := c.String(1)
	c.Check(base >= 2 && base <= 36, 2, "base out of range")
	c.Spend(8 + len(text))
	text, negative := strings.CutPrefix(strings.Trim(lua.BeforeNUL(text), lua.Spaces), "-")
	if !negative {
		text = strings.TrimPrefix(text, "+")
	}
	if base == 16 && byteAt(text, 0) == '0' && byteAt(text, 1)|0x20 == 'x' {
		text = text[2:]
	}
	const lower, upper = "0123456789abcdefghijklmnopqrstuvwxyz", "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	if text == "" || strings.TrimLeft(text, lower[:base]+upper[:base]) != "" {
		return c.Return(nil)
	}
	// As with strtoul, an overflow gives the highest number, and a negative number wraps around.
	n, overflow := strconv.ParseUint(text, base, 64)
	if overflow == nil && negative {
		n = -n
	}
	return c.Return(float64(n))
}

// addresses assigns the fake addresses that tostring prints for tables and functions.
type addresses struct{ known map[lua.Value]int }

func toString(c lua.Call) []lua.Value {
	v := c.Any(1)
	if handler := c.Metafield(v, "__tostring"); handler != nil {
		return c.Return(c.CallOne(handler, v))
	}
	if text, ok := c.ToString(v); ok {
		return c.Return(text)
	}
	switch v := v.(type) {
	case nil:
		return c.Return("nil")
	case bool:
		return c.Return(strconv.FormatBool(v))
	case lua.Null:
		return c.Return("userdata: (nil)")
	}
	c.Allocate(160)
	c.Spend(20)
	all := lua.Private[addresses](c.Machine)
	if all.known == nil {
		all.known = map[lua.Value]int{}
	}
	if all.known[v] == 0 {
		all.known[v] = len(all.known) + 1
	}
	return c.Return(fmt.Sprintf("%s: 0x%012x", lua.TypeName(v), 16*all.known[v]))
}

func getMetatable(c lua.Call) []lua.Value {
	if substitute := c.Metafield(c.Any(1), "__metatable"); substitute != nil {
		return c.Return(substitute)
	}
	if meta := c.Metatable(c.Arg(1)); meta != nil {
		return c.Return(meta)
	}
	return c.Return(nil)
}

func setMetatable(c lua.Call) []lua.Value {
	t := c.Table(1)
	meta, isTable := c.Arg(2).(*lua.Table)
	c.Check(isTable || (len(c.Args) >= 2 && c.Args[1] == nil), 2, "nil or table expected")
	if c.Metafield(t, "__metatable") != nil {
		c.Fail("cannot change a protected metatable")
	}
	c.SetMetatable(t, meta)
	return c.Args[:1]
}

func loadString(c lua.Call) []lua.Value {
	source := c.String(1)
	return compile(c, c.StringOr(2, source), func() string { return source })
}

func load(c lua.Call) []lua.Value {
	reader := c.Function(1)
	return compile(c, c.StringOr(2, "=(load)"), func() string {
		source := c.NewBuffer()
		for {
			v := c.CallOne(reader)
			piece, isText := c.ToString(v)
			if v != nil && !isText {
				c.Fail("reader function must return a string")
			} else if piece == "" {
				return source.String()
			}
			source.Add(piece)
		}
	})
}

// compile returns a function, or nil and a message.
func compile(c lua.Call, name string, source func() string) []lua.Value {
	var f *lua.Function
	if raised := c.Protect(func() { f = c.Compile(sourceName(name), source()) }); raised != nil {
		return c.Return(nil, raised.Value)
	}
	return c.Return(f)
}

// sourceName returns how error messages name a chunk.
func sourceName(name string) string {
	const longest = 43
	if strings.HasPrefix(name, "=") || strings.HasPrefix(name, "@") {
		return name[1:min(len(name), 60)]
	}
	short := name[:min(len(name), longest)]
	if end := strings.IndexAny(short, "\r\n"); end >= 0 {
		short = short[:end]
	}
	if len(short) < len(name) {
		short += "..."
	}
	return `[string "` + short + `"]`
}

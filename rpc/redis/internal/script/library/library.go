// Package library has the Lua libraries that Redis offers to scripts: the basic functions, string, table,
// math, coroutine, bit, struct, cjson and cmsgpack. No function reaches files, clocks or other runs.
//
// Every function follows the rule of package lua: work and memory are paid for in advance.
//
// The command "go test ./rpc/redis/internal/script ./ops/test/protocols/parity" tests this package.
package library

import (
	"maps"

	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// function is a Lua function that is written in Go.
type function func(lua.Call) []lua.Value

// functions are the functions of a library, by name.
type functions map[string]function

type fields = map[string]lua.Value

// with returns the fields of a Lua library: the functions f, as Lua values, and the entries of others.
func (f functions) with(others fields) fields {
	all := fields{}
	maps.Copy(all, others)
	for name, native := range f {
		all[name] = lua.Native(native)
	}
	return all
}

// Environment returns all libraries, and further global variables, which must be immutable (see lua.Frozen).
func Environment(more map[string]lua.Value) *lua.Environment {
	globals := basics()
	text := lua.Frozen(stringLibrary().with(nil))
	maps.Copy(globals, more)
	maps.Copy(globals, fields{
		"string":    text,
		"table":     lua.Frozen(tableLibrary().with(nil)),
		"math":      lua.Frozen(mathLibrary()),
		"coroutine": lua.Frozen(coroutineLibrary().with(nil)),
		"bit":       lua.Frozen(bitLibrary().with(nil)),
		"struct":    lua.Frozen(structLibrary().with(nil)),
		"cjson":     lua.Frozen(jsonLibrary(lua.Private[jsonSettings])),
		"cmsgpack":  lua.Frozen(msgpackLibrary()),
	})
	return &lua.Environment{Globals: lua.Frozen(globals), StringMetatable: lua.Frozen(fields{"__index": text})}
}

// results collects a function's results when the number of results is not known in advance.
type results struct {
	lua.Call
	values  []lua.Value
	tooMany string // tooMany is the error for more results than Lua permits.
}

func (r *results) add(v lua.Value) {
	r.CheckResults(len(r.values)+1, r.tooMany)
	r.Allocate(64)
	r.values = append(r.values, v)
}

func prepend(c lua.Call, first lua.Value, rest []lua.Value) []lua.Value {
	c.Spend(4 + len(rest))
	return append([]lua.Value{first}, rest...)
}

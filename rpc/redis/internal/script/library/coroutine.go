package library

import "github.com/pairdb/coordinator/rpc/redis/internal/script/lua"

func coroutineLibrary() functions {
	return functions{
		"create": func(c lua.Call) []lua.Value { return c.Return(newCoroutine(c)) },
		"status": func(c lua.Call) []lua.Value { return c.Return(coroutineArgument(c).Status()) },
		"yield":  func(c lua.Call) []lua.Value { return c.Coroutines.Yield(c.Args) },
		"resume": resume,
		"wrap":   wrap,
		"running": func(c lua.Call) []lua.Value {
			if running := c.Coroutines.Running(); running != nil {
				return c.Return(running)
			}
			return c.Return(nil)
		},
	}
}

func newCoroutine(c lua.Call) (created *lua.Coroutine) {
	if f, ok := c.Arg(1).(*lua.Function); ok {
		created = c.Coroutines.New(f)
	}
	c.Check(created != nil, 1, "Lua function expected")
	return created
}

func coroutineArgument(c lua.Call) *lua.Coroutine {
	coroutine, ok := c.Arg(1).(*lua.Coroutine)
	c.Check(ok, 1, "coroutine expected")
	return coroutine
}

func resume(c lua.Call) []lua.Value {
	coroutine := coroutineArgument(c)
	values, raised := c.Coroutines.Resume(coroutine, c.Args[1:])
	if raised != nil {
		return c.Return(false, raised.Value)
	}
	return prepend(c, true, values)
}

func wrap(c lua.Call) []lua.Value {
	coroutine := newCoroutine(c)
	return c.Return(c.NewNative(func(c lua.Call) []lua.Value {
		values, raised := c.Coroutines.Resume(coroutine, c.Args)
		if raised != nil {
			raiseAt(c, raised.Value, 1)
		}
		return values
	}))
}

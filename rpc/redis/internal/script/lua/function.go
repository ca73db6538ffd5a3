package lua

// Function is a function in Lua or in Go.
type Function struct {
	native   func(Call) []Value
	code     *code
	upvalues []*cell
}

// cell holds a local variable that functions share.
type cell struct{ value Value }

// code is a compiled function, which is immutable after the compilation.
type code struct {
	source     string
	parameters []*local
	variadic   bool
	slots      int // slots is the number of stack slots for local variables.
	levels     int // levels is the depth of the function's syntax tree.
	body       statement
}

// Native wraps a Go function as a Lua function. The function f may return a subslice of Call.Args.
func Native(f func(c Call) []Value) *Function { return &Function{native: f} }

// NewNative wraps a Go closure as a Lua function, and charges the script's budget for a few words of captured state.
func (m *Machine) NewNative(f func(c Call) []Value) *Function {
	m.Allocate(4 * objectBytes)
	return Native(f)
}

// nativeLevels is how many levels of the Go stack a function written in Go may use without charging them (see Descend).
const nativeLevels = 3

// Call calls the Lua value f. The results are valid until the interpreter m is used again.
func (m *Machine) Call(f Value, args ...Value) []Value {
	at := len(m.stack)
	m.push(f)
	m.pushAll(args)
	return m.call(at, nil)
}

// CallOne calls a value, and returns the first result.
func (m *Machine) CallOne(f Value, args ...Value) Value { return nth(m.Call(f, args...), 0) }

func nth(values []Value, i int) Value {
	if i < len(values) {
		return values[i]
	}
	return nil
}

func (m *Machine) push(v Value) {
	if len(m.stack) == cap(m.stack) {
		m.stack = grow(&m.meter, m.stack, 1, valueBytes)
	}
	m.stack = append(m.stack, v)
}

func (m *Machine) pushAll(values []Value) {
	m.Spend(len(values))
	m.stack = append(grow(&m.meter, m.stack, len(values), valueBytes), values...)
}

// callable returns the function that runs when m.stack[at] is called, which may be a __call metamethod.
func (m *Machine) callable(at int, s *site) *Function {
	if f, ok := m.stack[at].(*Function); ok {
		return f
	}
	f, ok := m.Metafield(m.stack[at], "__call").(*Function)
	if !ok {
		m.failOperand("call", m.stack[at], s)
	}
	m.push(nil)
	m.Spend(len(m.stack) - at)
	copy(m.stack[at+1:], m.stack[at:])
	m.stack[at] = f
	return f
}

// call calls m.stack[at] with the values above as arguments, and pops the function and the arguments.
func (m *Machine) call(at int, s *site) (results []Value) {
	f := m.callable(at, s)
	if m.depth == MaxCallDepth {
		Abort(&BoundError{MaxCallDepth, "nested calls"})
	}
	m.Spend(4)
	m.callers = append(grow(&m.meter, m.callers, 1, objectBytes), m.frame)
	m.frame = frame{function: f, site: s, depth: m.depth + 1, levels: m.levels}
	if f.native != nil {
		m.Descend(nativeLevels)
		results = f.native(Call{m, m.stack[at+1 : len(m.stack) : len(m.stack)]})
	} else {
		results = m.execute(at)
	}
	last := len(m.callers) - 1
	m.frame = m.callers[last]
	m.callers = m.callers[:last]
	m.stack = m.stack[:at]
	return results
}

// Descend charges the script's memory budget for levels of the Go stack. A recursive Go function calls Descend(1) on
// entry and Descend(-1) on exit.
func (m *Machine) Descend(levels int) {
	m.levels += levels
	if m.levels > m.deepest {
		m.Allocate((m.levels - m.deepest) * levelBytes)
		m.deepest = m.levels
	}
}

// execute runs the Lua function of the current frame, and then any tail calls.
func (m *Machine) execute(at int) []Value {
	for {
		code := m.function.code
		given := len(m.stack) - at - 1
		m.Descend(code.levels)
		m.base = at + 1
		m.varargs = 0
		if code.variadic {
			m.base = len(m.stack)
			m.varargs = max(given-len(code.parameters), 0)
		}
		m.stack = grow(&m.meter, m.stack, code.slots, valueBytes)
		args := m.stack[at+1:]
		m.stack = m.stack[:m.base+code.slots]
		m.Spend(len(code.parameters))
		for i, parameter := range code.parameters {
			parameter.declare(m, nth(args, i))
		}
		switch code.body(m) {
		case returns:
			return m.results
		case callsTail:
			m.Descend(-code.levels)
			m.stack = append(m.stack[:at], m.results...)
			m.function = m.stack[at].(*Function)
			m.tail = true
		default:
			return nil
		}
	}
}

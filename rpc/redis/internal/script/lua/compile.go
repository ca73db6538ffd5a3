package lua

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/yuin/gopher-lua/ast"
	"github.com/yuin/gopher-lua/parse"
)

// These limits for one function are the same as in Lua's C implementation.
const (
	maxLocals   = 200
	maxUpvalues = 60
)

// Compile returns the function of a chunk, which any number of runs with the same environment may share.
// Error messages call the chunk by name. A syntax error is raised as a Lua error.
func (m *Machine) Compile(name, source string) *Function {
	source, alias := m.respell(source)
	m.payForParser(source)
	chunk, err := parse.Parse(strings.NewReader(source), name)
	c := &compiler{m: m, code: &code{source: name}}
	if invalid, ok := errors.AsType[*parse.Error](err); ok {
		line := invalid.Pos.Line
		near := invalid.Token
		if line == parse.EOF {
			line = 1 + strings.Count(source, "\n")
			near = "<eof>"
		}
		if near == alias && alias != "" {
			near = "goto"
		}
		c.reject(line, "%s near '%.80s'", invalid.Message, near)
	} else if err != nil {
		c.reject(1, "%v", err)
	}
	if alias != "" {
		restoreGoto(chunk, alias)
	}
	c.function(&ast.FunctionExpr{ParList: &ast.ParList{HasVargs: true}, Stmts: chunk}, false)
	return &Function{code: c.code}
}

// payForParser charges the script's budget for each token of the source before parsing, because the parser cannot be
// interrupted and has no stack limit.
func (m *Machine) payForParser(source string) {
	const bufferBytes = 16 << 10
	m.Allocate(bufferBytes + 12*len(source))
	m.Spend(4 * len(source))
	scanner := parse.NewScanner(strings.NewReader(source), "")
	lexer := new(parse.Lexer)
	for {
		if token, err := scanner.Scan(lexer); err != nil || token.Type == parse.EOF {
			return // A syntax error is ignored here, because parsing the source reports it afterwards.
		}
		m.Allocate(tokenBytes)
		m.Spend(tokenSteps)
	}
}

// compiler compiles one function.
type compiler struct {
	m        *Machine // m's budget is charged for the compilation. Compiled code must not refer to m.
	outer    *compiler
	code     *code
	locals   []*local // locals are the variables in scope, indexed by slot.
	upvalues []upvalue
	loops    int  // loops counts the loops around the current statement.
	level    int  // level is the depth of the current syntax tree node within the function being compiled.
	above    int  // The function being compiled is nested this deep in the script's syntax tree.
	usesDots bool // usesDots is set if the function has the expression `...`.
	steps    int  // steps is what running the code compiled so far costs, in Budget.Steps (see priced).
}

// local is a local variable.
type local struct {
	name string
	slot int
	used bool // used is set if any code names the variable.
	// shared is set if a closure captures the variable, which then lives in a *cell. It is final only after compiling.
	shared bool
}

// upvalue is a local variable of an outer function that a closure captures.
type upvalue struct {
	*local
	from int // This is the variable's index among the enclosing function's upvalues, or -1 if it is a local there.
}

func (l *local) declare(m *Machine, v Value) {
	if l.shared {
		m.Allocate(valueBytes)
		v = &cell{v}
	}
	m.stack[m.base+l.slot] = v
}

func (l *local) get(m *Machine) Value {
	v := m.stack[m.base+l.slot]
	if l.shared {
		return v.(*cell).value
	}
	return v
}

func (l *local) set(m *Machine, v Value) {
	if l.shared {
		m.stack[m.base+l.slot].(*cell).value = v
	} else {
		m.stack[m.base+l.slot] = v
	}
}

func (c *compiler) reject(line int, format string, args ...any) {
	c.m.Raise(fmt.Sprintf("%s:%d: %s", c.code.source, line, fmt.Sprintf(format, args...)))
}

// enter counts a node of the syntax tree, and checks the nesting. The caller must call leave afterwards.
func (c *compiler) enter() {
	c.steps++
	c.level++
	if c.above+c.level > MaxNesting {
		Abort(&BoundError{MaxNesting, "levels of syntax"})
	}
	c.code.levels = max(c.code.levels, c.level+1)
}

func (c *compiler) leave() { c.level-- }

// priced compiles a node, and also returns what running the code costs in Budget.Steps. The cost is not
// added to the enclosing statement.
func priced[Node, Code any](c *compiler, compile func(Node) Code, node Node) (compiled Code, steps int) {
	before := c.steps
	compiled = compile(node)
	steps = c.steps - before
	c.steps = before
	return compiled, steps
}

// declare brings local variables into scope.
func (c *compiler) declare(line int, names ...string) []*local {
	first := len(c.locals)
	if first+len(names) > maxLocals {
		c.reject(line, "function has more than %d local variables", maxLocals)
	}
	for _, name := range names {
		c.locals = append(c.locals, &local{name: name, slot: len(c.locals)})
	}
	c.steps += len(names)
	c.code.slots = max(c.code.slots, len(c.locals))
	return slices.Clone(c.locals[first:])
}

// resolve returns the local variable with a name, or nil for a global. The index is the variable's position
// among the upvalues, or -1 if the variable belongs to this function.
func (c *compiler) resolve(name *ast.IdentExpr) (variable *local, index int) {
	c.m.Spend(1 + len(c.locals)/2)
	for _, l := range slices.Backward(c.locals) {
		if l.name == name.Value {
			l.used = true
			return l, -1
		}
	}
	if c.outer == nil {
		return nil, -1
	}
	variable, from := c.outer.resolve(name)
	if variable == nil {
		return nil, -1
	}
	index = slices.Index(c.upvalues, upvalue{variable, from})
	if index >= 0 {
		return variable, index
	}
	if len(c.upvalues) == maxUpvalues {
		c.reject(name.Line(), "function has more than %d upvalues", maxUpvalues)
	}
	c.m.Allocate(valueBytes)
	variable.shared = true
	c.upvalues = append(c.upvalues, upvalue{variable, from})
	return variable, len(c.upvalues) - 1
}

func (c *compiler) function(f *ast.FunctionExpr, method bool) {
	names := f.ParList.Names
	if method {
		names = append([]string{"self"}, names...)
	}
	c.code.parameters = c.declare(f.Line(), names...)
	c.code.variadic = f.ParList.HasVargs
	var arg *local
	if c.code.variadic && c.outer != nil {
		arg = c.declare(f.Line(), "arg")[0]
	}
	body := c.block(f.Stmts)
	c.code.body = body
	if arg == nil || !arg.used {
		return
	}
	// As in Lua 5.1, the variable arg has the variable arguments, or is nil if the function uses `...`.
	usesDots := c.usesDots
	c.code.body = func(m *Machine) flow {
		arg.declare(m, nil)
		if !usesDots {
			t := m.NewTable()
			for i, v := range m.stack[m.base-m.varargs : m.base] {
				m.SetAt(t, i+1, v)
			}
			m.Set(t, "n", float64(m.varargs))
			arg.set(m, t)
		}
		return body(m)
	}
}

// closure compiles the expression that creates a function.
func (c *compiler) closure(f *ast.FunctionExpr, method bool) expression {
	inner := &compiler{m: c.m, outer: c, code: &code{source: c.code.source}, above: c.above + c.level}
	inner.function(f, method)
	code := inner.code
	upvalues := inner.upvalues
	c.steps += 4 + len(upvalues)
	return func(m *Machine) Value {
		m.Allocate(objectBytes + 8*len(upvalues))
		cells := make([]*cell, len(upvalues))
		for i, u := range upvalues {
			if u.from < 0 {
				cells[i] = m.stack[m.base+u.slot].(*cell)
			} else {
				cells[i] = m.function.upvalues[u.from]
			}
		}
		return &Function{code: code, upvalues: cells}
	}
}

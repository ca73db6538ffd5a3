package lua

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/yuin/gopher-lua/ast"
	"github.com/yuin/gopher-lua/parse"
)

// Limits of the C implementation for one function.
const (
	maxLocals   = 200
	maxUpvalues = 60
)

// Compile returns the function of a chunk, which any number of runs with the same environment may share.
// Name is its source in error messages. A syntax error is raised.
func (m *Machine) Compile(name, source string) *Function {
	m.payForParser(source)
	chunk, err := parse.Parse(strings.NewReader(source), name)
	c := &compiler{m: m, code: &code{source: name}}
	if invalid, ok := errors.AsType[*parse.Error](err); ok {
		line, near := invalid.Pos.Line, invalid.Token
		if line == parse.EOF {
			line, near = 1+strings.Count(source, "\n"), "<eof>"
		}
		c.reject(line, "%s near '%.80s'", invalid.Message, near)
	} else if err != nil {
		c.reject(1, "%v", err)
	}
	c.function(&ast.FunctionExpr{ParList: &ast.ParList{HasVargs: true}, Stmts: chunk}, false)
	return &Function{code: c.code}
}

// payForParser pays by the token, because the parser cannot be interrupted, and its stack has no limit.
func (m *Machine) payForParser(source string) {
	const bufferBytes = 16 << 10
	m.Allocate(bufferBytes + 12*len(source))
	m.Spend(4 * len(source))
	scanner, lexer := parse.NewScanner(strings.NewReader(source), ""), new(parse.Lexer)
	for {
		if token, err := scanner.Scan(lexer); err != nil || token.Type == parse.EOF {
			return // the parser reports the error
		}
		m.Allocate(tokenBytes)
		m.Spend(tokenSteps)
	}
}

// compiler compiles one function.
type compiler struct {
	m        *Machine // which pays for the compilation; compiled code must not refer to it
	outer    *compiler
	code     *code
	locals   []*local // in scope, by slot
	upvalues []upvalue
	loops    int // around the current statement
	level    int // of the current node in the function
	above    int // levels around the function
	steps    int // of the nodes since they were last collected by priced
}

// local is a local variable.
type local struct {
	name   string
	slot   int
	shared bool // an inner function uses it, so its slot holds a *cell; final only after the compilation
}

// upvalue is a variable of an outer function, and where the next outer function has it.
type upvalue struct {
	*local
	from int // among the upvalues of that function; -1: it is its local variable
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

// enter begins a node. Leave ends it.
func (c *compiler) enter() {
	c.steps++
	if c.level++; c.above+c.level > MaxNesting {
		Abort(&BoundError{MaxNesting, "levels of syntax"})
	}
	c.code.levels = max(c.code.levels, c.level+1)
}

func (c *compiler) leave() { c.level-- }

// priced returns the steps of the nodes that f compiles. They do not count for the enclosing statement.
func (c *compiler) priced(f func()) int {
	before := c.steps
	c.steps = 0
	f()
	steps := c.steps
	c.steps = before
	return steps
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

// resolve returns the variable with a name, or nil if it is global. The index is its place among the
// upvalues, or -1 if it belongs to this function.
func (c *compiler) resolve(name *ast.IdentExpr) (variable *local, index int) {
	c.m.Spend(1 + len(c.locals)/2)
	for _, l := range slices.Backward(c.locals) {
		if l.name == name.Value {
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
	if index = slices.Index(c.upvalues, upvalue{variable, from}); index >= 0 {
		return variable, index
	}
	if len(c.upvalues) == maxUpvalues {
		c.reject(name.Line(), "function has more than %d upvalues", maxUpvalues)
	}
	c.m.Allocate(valueBytes)
	variable.shared, c.upvalues = true, append(c.upvalues, upvalue{variable, from})
	return variable, len(c.upvalues) - 1
}

// function compiles the parameters and the body.
func (c *compiler) function(f *ast.FunctionExpr, method bool) {
	names := f.ParList.Names
	if method {
		names = append([]string{"self"}, names...)
	}
	c.code.parameters, c.code.variadic = c.declare(f.Line(), names...), f.ParList.HasVargs
	c.code.body = c.block(f.Stmts)
}

// closure compiles the expression that creates a function.
func (c *compiler) closure(f *ast.FunctionExpr, method bool) expression {
	inner := &compiler{m: c.m, outer: c, code: &code{source: c.code.source}, above: c.above + c.level}
	inner.function(f, method)
	code, upvalues := inner.code, inner.upvalues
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

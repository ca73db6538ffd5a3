package lua

import "github.com/yuin/gopher-lua/ast"

// multiple is a compiled expression with any number of values, which are valid until the interpreter m is used again.
type multiple func(m *Machine) []Value

// isOpen reports whether an expression expands to several values at the end of a list, as a call or `...` does.
func isOpen(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.FuncCallExpr:
		return !e.AdjustRet
	case *ast.Comma3Expr:
		return !e.AdjustRet
	}
	return false
}

// multiple compiles a call or `...`.
func (c *compiler) multiple(e ast.Expr) multiple {
	if e, ok := e.(*ast.FuncCallExpr); ok {
		call := c.call(e)
		return func(m *Machine) []Value { return m.call(call.prepare(m), &call.site) }
	}
	if !c.code.variadic {
		c.reject(e.Line(), "cannot use '...' outside a vararg function near '...'")
	}
	c.usesDots = true
	return func(m *Machine) []Value { return m.stack[m.base-m.varargs : m.base] }
}

type list struct {
	fixed []expression
	rest  multiple // rest is the last expression if it is a call or `...`, or else nil.
}

func (c *compiler) list(expressions []ast.Expr) *list {
	l := new(list)
	for i, e := range expressions {
		if i == len(expressions)-1 && isOpen(e) {
			l.rest = c.multiple(e)
		} else {
			l.fixed = append(l.fixed, c.expression(e))
		}
	}
	return l
}

func (l *list) push(m *Machine) {
	for _, e := range l.fixed {
		m.push(e(m))
	}
	if l.rest != nil {
		m.pushAll(l.rest(m))
	}
}

// evaluate returns the values of a list of expressions, which are valid until the interpreter m is used again.
func (l *list) evaluate(m *Machine) []Value {
	at := len(m.stack)
	l.push(m)
	values := m.stack[at:]
	m.stack = m.stack[:at]
	return values
}

// callSite is a compiled call.
type callSite struct {
	site
	line     int
	callee   expression // callee gives the function, or the receiver in a method call.
	method   Value      // method is the name in a method call, or else nil.
	receiver site
	args     *list
}

func (c *compiler) call(e *ast.FuncCallExpr) *callSite {
	c.enter()
	defer c.leave()
	if e.Func != nil {
		return &callSite{site: c.describe(e.Func), line: e.Line(), callee: c.expression(e.Func), args: c.list(e.Args)}
	}
	return &callSite{
		site: site{"method", e.Method}, line: e.Line(), callee: c.expression(e.Receiver),
		method: e.Method, receiver: c.describe(e.Receiver), args: c.list(e.Args),
	}
}

// prepare pushes the function and the arguments, and returns the stack index of the function.
func (s *callSite) prepare(m *Machine) (at int) {
	callee := s.callee(m)
	at = len(m.stack)
	if s.method != nil {
		m.line = s.line
		m.push(m.index(callee, s.method, &s.receiver))
	}
	m.push(callee)
	s.args.push(m)
	m.line = s.line
	return at
}

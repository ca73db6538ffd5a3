package lua

import (
	"github.com/yuin/gopher-lua/ast"
)

// expression is a compiled expression with one value.
type expression func(m *Machine) Value

func constant(v Value) expression { return func(*Machine) Value { return v } }

func (c *compiler) expression(e ast.Expr) expression {
	c.enter()
	defer c.leave()
	if v, known := c.constant(e); known {
		return constant(v)
	}
	switch e := e.(type) {
	case *ast.IdentExpr:
		return c.variable(e)
	case *ast.AttrGetExpr:
		operands := c.operands(e.Object, e.Key)
		s := c.describe(e.Object)
		line := e.Line()
		return func(m *Machine) Value {
			object, key := operands.evaluate(m)
			m.line = line
			return m.index(object, key, &s)
		}
	case *ast.FuncCallExpr, *ast.Comma3Expr:
		values := c.multiple(e)
		return func(m *Machine) Value { return nth(values(m), 0) }
	case *ast.FunctionExpr:
		return c.closure(e, false)
	case *ast.TableExpr:
		return c.constructor(e)
	case *ast.LogicalOpExpr:
		left := c.expression(e.Lhs)
		right := c.expression(e.Rhs)
		decisive := e.Operator == "or"
		return func(m *Machine) Value {
			if v := left(m); IsTrue(v) == decisive {
				return v
			}
			return right(m)
		}
	case *ast.RelationalOpExpr:
		return c.comparison(e)
	case *ast.StringConcatOpExpr:
		return c.concatenation(e)
	case *ast.ArithmeticOpExpr:
		return c.arithmetic(e)
	case *ast.UnaryMinusOpExpr:
		operand := c.expression(e.Expr)
		op := arithmeticOf("unary -")
		s := c.describe(e.Expr)
		line := e.Line()
		sites := [2]site{s, s}
		return func(m *Machine) Value {
			v := operand(m)
			m.line = line
			return m.calculate(&op, v, v, &sites)
		}
	case *ast.UnaryNotOpExpr:
		operand := c.expression(e.Expr)
		return func(m *Machine) Value { return !IsTrue(operand(m)) }
	case *ast.UnaryLenOpExpr:
		return c.length(e)
	}
	c.reject(e.Line(), "unexpected symbol")
	return nil
}

// constant returns the value of a literal, of a global variable of the environment, or of a field of such
// a variable.
func (c *compiler) constant(e ast.Expr) (v Value, known bool) {
	switch e := e.(type) {
	case *ast.NilExpr:
		return nil, true
	case *ast.TrueExpr:
		return true, true
	case *ast.FalseExpr:
		return false, true
	case *ast.StringExpr:
		return e.Value, true
	case *ast.NumberExpr:
		f, valid := c.m.ToNumber(e.Value)
		if !valid {
			c.reject(e.Line(), "malformed number near '%.80s'", e.Value)
		}
		return f, true
	case *ast.IdentExpr:
		if variable, _ := c.resolve(e); variable == nil {
			v = c.m.Get(c.m.env.Globals, e.Value)
		}
	case *ast.AttrGetExpr:
		object, isName := e.Object.(*ast.IdentExpr)
		if key, ok := e.Key.(*ast.StringExpr); ok && isName {
			library, _ := c.constant(object)
			if t, ok := library.(*Table); ok {
				v = c.m.Get(t, key.Value)
			}
		}
	}
	return v, v != nil
}

func (c *compiler) variable(e *ast.IdentExpr) expression {
	switch variable, index := c.resolve(e); {
	case variable == nil:
		name := Value(e.Value)
		line := e.Line()
		return func(m *Machine) Value {
			m.line = line
			return m.Globals.get(name)
		}
	case index >= 0:
		return func(m *Machine) Value { return m.function.upvalues[index].value }
	default:
		return variable.get
	}
}

// describe names an expression for error messages.
func (c *compiler) describe(e ast.Expr) site {
	switch e := e.(type) {
	case *ast.IdentExpr:
		switch variable, index := c.resolve(e); {
		case variable == nil:
			return site{"global", e.Value}
		case index >= 0:
			return site{"upvalue", e.Value}
		}
		return site{"local", e.Value}
	case *ast.AttrGetExpr:
		if key, ok := e.Key.(*ast.StringExpr); ok {
			return site{"field", key.Value}
		}
		return site{"field", "?"}
	}
	return site{}
}

// operands are the two sides of an operator. Lua's C implementation reads a local variable only when
// the operator is applied, so `n + f()` sees what f has assigned to n.
type operands struct {
	left, right expression
	leftIsLocal bool
}

func (c *compiler) operands(left, right ast.Expr) *operands {
	return &operands{c.expression(left), c.expression(right), c.describe(left).kind == "local"}
}

func (o *operands) evaluate(m *Machine) (a, b Value) {
	if o.leftIsLocal {
		b = o.right(m)
		return o.left(m), b
	}
	a = o.left(m)
	return a, o.right(m)
}

func (c *compiler) arithmetic(e *ast.ArithmeticOpExpr) expression {
	operands := c.operands(e.Lhs, e.Rhs)
	op := arithmeticOf(e.Operator)
	line := e.Rhs.Line()
	sites := [2]site{c.describe(e.Lhs), c.describe(e.Rhs)}
	c.steps += op.steps
	return func(m *Machine) Value {
		a, b := operands.evaluate(m)
		if x, ok := a.(float64); ok {
			if y, ok := b.(float64); ok {
				return op.apply(x, y)
			}
		}
		m.line = line
		return m.calculate(&op, a, b, &sites)
	}
}

func (c *compiler) comparison(e *ast.RelationalOpExpr) expression {
	operands := c.operands(e.Lhs, e.Rhs)
	operator := e.Operator
	line := e.Rhs.Line()
	return func(m *Machine) Value {
		a, b := operands.evaluate(m)
		m.line = line
		switch operator[0] {
		case '=':
			return m.equal(a, b)
		case '~':
			return !m.equal(a, b)
		case '>':
			a, b = b, a
		}
		return m.Less(a, b, len(operator) == 2)
	}
}

// concatenation compiles a whole chain of .. operators, so that the result is copied only once.
func (c *compiler) concatenation(e *ast.StringConcatOpExpr) expression {
	var parts []expression
	var sites []site
	line := 0
	for rest := ast.Expr(e); rest != nil; {
		part := rest
		if chain, ok := rest.(*ast.StringConcatOpExpr); ok {
			part = chain.Lhs
			rest = chain.Rhs
		} else {
			rest = nil
		}
		parts = append(parts, c.expression(part))
		sites = append(sites, c.describe(part))
		line = part.Line()
	}
	return func(m *Machine) Value {
		at := len(m.stack)
		for _, part := range parts {
			m.push(part(m))
		}
		m.line = line
		return m.concatenate(at, sites)
	}
}

func (c *compiler) length(e *ast.UnaryLenOpExpr) expression {
	operand := c.expression(e.Expr)
	s := c.describe(e.Expr)
	line := e.Line()
	return func(m *Machine) Value {
		switch v := operand(m).(type) {
		case string:
			return float64(len(v))
		case *Table:
			return float64(m.Len(v))
		default:
			m.line = line
			m.failOperand("get length of", v, &s)
			return nil
		}
	}
}

func (c *compiler) constructor(e *ast.TableExpr) expression {
	type field struct {
		key, value expression // key is nil for a field of a table constructor that has no key, as in {1, 2}.
		line       int
	}
	var fields []field
	var rest multiple
	for i, f := range e.Fields {
		switch {
		case f.Key != nil:
			fields = append(fields, field{c.expression(f.Key), c.expression(f.Value), f.Value.Line()})
		case i == len(e.Fields)-1 && isOpen(f.Value):
			rest = c.multiple(f.Value)
		default:
			fields = append(fields, field{value: c.expression(f.Value)})
		}
	}
	return func(m *Machine) Value {
		t := m.NewTable()
		at := len(m.stack)
		for _, f := range fields {
			if f.key == nil {
				m.push(f.value(m))
				continue
			}
			key := f.key(m)
			v := f.value(m)
			m.line = f.line
			m.Set(t, key, v)
		}
		if rest != nil {
			m.pushAll(rest(m))
		}
		m.fill(t, m.stack[at:])
		m.stack = m.stack[:at]
		return t
	}
}

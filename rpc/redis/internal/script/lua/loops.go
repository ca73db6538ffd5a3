package lua

import "github.com/yuin/gopher-lua/ast"

// loopBody compiles the statements of a loop. The caller closes the scope.
func (c *compiler) loopBody(statements []ast.Stmt) statement {
	c.loops++
	defer func() { c.loops-- }()
	return c.sequence(statements)
}

// afterLoop returns where execution continues after a loop whose body has ended with break or return.
func afterLoop(next flow) flow {
	if next == breaks {
		return continues
	}
	return next
}

func (c *compiler) whileLoop(s *ast.WhileStmt) statement {
	defer c.closeScope(len(c.locals))
	var condition expression
	steps := c.priced(func() { condition = c.expression(s.Condition) })
	body := c.loopBody(s.Stmts)
	return func(m *Machine) flow {
		for m.Spend(steps); IsTrue(condition(m)); m.Spend(steps) {
			if next := body(m); next != continues {
				return afterLoop(next)
			}
		}
		return continues
	}
}

func (c *compiler) repeatLoop(s *ast.RepeatStmt) statement {
	defer c.closeScope(len(c.locals))
	body := c.loopBody(s.Stmts)
	var condition expression
	steps := c.priced(func() { condition = c.expression(s.Condition) })
	return func(m *Machine) flow {
		for {
			if next := body(m); next != continues {
				return afterLoop(next)
			}
			if m.Spend(steps); IsTrue(condition(m)) {
				return continues
			}
		}
	}
}

func (c *compiler) numericLoop(s *ast.NumberForStmt) statement {
	defer c.closeScope(len(c.locals))
	first, last, stride, line := c.expression(s.Init), c.expression(s.Limit), constant(1.0), s.Line()
	if s.Step != nil {
		stride = c.expression(s.Step)
	}
	variable := c.declare(line, s.Name)[0]
	body := c.loopBody(s.Stmts)
	number := func(m *Machine, v Value, role string) float64 {
		f, valid := m.ToNumber(v)
		if !valid {
			m.line = line
			m.failHere("'for' %s must be a number", role)
		}
		return f
	}
	return func(m *Machine) flow {
		a, b, c := first(m), last(m), stride(m)
		i, limit, step := number(m, a, "initial value"), number(m, b, "limit"), number(m, c, "step")
		// The C implementation begins one step early, which rounds fractions.
		for i = i - step + step; step > 0 && i <= limit || !(step > 0) && limit <= i; i += step {
			m.Spend(2)
			variable.declare(m, i)
			if next := body(m); next != continues {
				return afterLoop(next)
			}
		}
		return continues
	}
}

func (c *compiler) genericLoop(s *ast.GenericForStmt) statement {
	defer c.closeScope(len(c.locals))
	list, line, generator := c.list(s.Exprs), s.Line(), &site{"local", "(for generator)"}
	variables := c.declare(line, s.Names...)
	body := c.loopBody(s.Stmts)
	return func(m *Machine) flow {
		values := list.evaluate(m)
		iterator, state, control := nth(values, 0), nth(values, 1), nth(values, 2)
		for {
			m.Spend(2 + len(variables))
			at := len(m.stack)
			m.pushAll([]Value{iterator, state, control})
			m.line = line
			m.callable(at, nil)
			values = m.call(at, generator)
			if control = nth(values, 0); control == nil {
				return continues
			}
			for i, variable := range variables {
				variable.declare(m, nth(values, i))
			}
			if next := body(m); next != continues {
				return afterLoop(next)
			}
		}
	}
}

package lua

import (
	"slices"

	"github.com/yuin/gopher-lua/ast"
)

// statement is a compiled statement. The result says where execution continues.
type statement func(m *Machine) flow

type flow uint8

const (
	continues flow = iota
	breaks
	returns   // The function returns the values in Machine.results.
	callsTail // The function calls Machine.results[0], a Lua function, with the other results as arguments.
)

// block compiles statements in a new scope.
func (c *compiler) block(statements []ast.Stmt) statement {
	defer c.closeScope(len(c.locals))
	return c.sequence(statements)
}

func (c *compiler) closeScope(locals int) { c.locals = c.locals[:locals] }

// sequence compiles statements. At run time, each statement first charges the work budget for all its expressions.
func (c *compiler) sequence(statements []ast.Stmt) statement {
	c.enter()
	defer c.leave()
	type pricedStatement struct {
		run   statement
		steps int
	}
	compiled := make([]pricedStatement, len(statements))
	for i, s := range statements {
		compiled[i].run, compiled[i].steps = priced(c, c.statement, s)
	}
	return func(m *Machine) flow {
		for _, s := range compiled {
			m.Spend(s.steps)
			if next := s.run(m); next != continues {
				return next
			}
		}
		return continues
	}
}

func (c *compiler) statement(s ast.Stmt) statement {
	c.enter()
	defer c.leave()
	switch s := s.(type) {
	case *ast.LocalAssignStmt:
		return c.declaration(s)
	case *ast.AssignStmt:
		return c.assignment(s.Lhs, c.list(s.Rhs))
	case *ast.FuncDefStmt:
		target := s.Name.Func
		method := s.Name.Func == nil
		if method {
			target = &ast.AttrGetExpr{Object: s.Name.Receiver, Key: &ast.StringExpr{Value: s.Name.Method}}
			target.SetLine(s.Line())
		}
		return c.assignment([]ast.Expr{target}, &list{fixed: []expression{c.closure(s.Func, method)}})
	case *ast.FuncCallStmt:
		call := c.multiple(s.Expr)
		return func(m *Machine) flow {
			call(m)
			return continues
		}
	case *ast.DoBlockStmt:
		return c.block(s.Stmts)
	case *ast.IfStmt:
		return c.choice(s)
	case *ast.WhileStmt:
		return c.whileLoop(s)
	case *ast.RepeatStmt:
		return c.repeatLoop(s)
	case *ast.NumberForStmt:
		return c.numericLoop(s)
	case *ast.GenericForStmt:
		return c.genericLoop(s)
	case *ast.ReturnStmt:
		return c.exit(s)
	case *ast.BreakStmt:
		if c.loops == 0 {
			c.reject(s.Line(), "no loop to break")
		}
		return func(*Machine) flow { return breaks }
	}
	c.reject(s.Line(), "Lua 5.1 has no goto and no labels")
	return nil
}

func (c *compiler) declaration(s *ast.LocalAssignStmt) statement {
	// The parser sets LastLine only for `local function f`. There, f is declared first, so that its body can call f.
	if s.LastLine() != 0 {
		variable := c.declare(s.Line(), s.Names...)[0]
		function := c.expression(s.Exprs[0])
		return func(m *Machine) flow {
			variable.declare(m, nil)
			variable.set(m, function(m))
			return continues
		}
	}
	list := c.list(s.Exprs)
	variables := c.declare(s.Line(), s.Names...)
	return func(m *Machine) flow {
		values := list.evaluate(m)
		for i, variable := range variables {
			variable.declare(m, nth(values, i))
		}
		return continues
	}
}

// target is the left side of an assignment: a variable, or a field with an object and a key.
type target struct {
	field *operands
	store func(m *Machine, object, key, v Value)
}

func (c *compiler) target(e ast.Expr) target {
	line := e.Line()
	if e, ok := e.(*ast.AttrGetExpr); ok {
		s := c.describe(e.Object)
		return target{c.operands(e.Object, e.Key), func(m *Machine, object, key, v Value) {
			m.line = line
			m.assign(object, key, v, &s)
		}}
	}
	c.steps++
	switch variable, index := c.resolve(e.(*ast.IdentExpr)); {
	case variable == nil:
		return target{store: func(m *Machine, _, _, _ Value) {
			m.line = line
			m.failHere(readOnly)
		}}
	case index >= 0:
		return target{store: func(m *Machine, _, _, v Value) { m.function.upvalues[index].value = v }}
	default:
		return target{store: func(m *Machine, _, _, v Value) { variable.set(m, v) }}
	}
}

func (t *target) locate(m *Machine) (object, key Value) {
	if t.field == nil {
		return nil, nil
	}
	return t.field.evaluate(m)
}

// assignment evaluates both sides from left to right, and then stores from right to left.
func (c *compiler) assignment(left []ast.Expr, right *list) statement {
	targets := make([]target, len(left))
	for i, e := range left {
		targets[i] = c.target(e)
	}
	if len(targets) == 1 && len(right.fixed) == 1 && right.rest == nil {
		t := targets[0]
		value := right.fixed[0]
		return func(m *Machine) flow {
			object, key := t.locate(m)
			t.store(m, object, key, value(m))
			return continues
		}
	}
	return func(m *Machine) flow {
		at := len(m.stack)
		for i := range targets {
			object, key := targets[i].locate(m)
			m.push(object)
			m.push(key)
		}
		right.push(m)
		for i, t := range slices.Backward(targets) {
			t.store(m, m.stack[at+2*i], m.stack[at+2*i+1], nth(m.stack, at+2*len(targets)+i))
		}
		m.stack = m.stack[:at]
		return continues
	}
}

func (c *compiler) choice(s *ast.IfStmt) statement {
	condition := c.expression(s.Condition)
	then := c.block(s.Then)
	otherwise := c.block(s.Else)
	return func(m *Machine) flow {
		if IsTrue(condition(m)) {
			return then(m)
		}
		return otherwise(m)
	}
}

func (c *compiler) exit(s *ast.ReturnStmt) statement {
	if len(s.Exprs) == 1 && isOpen(s.Exprs[0]) {
		if e, ok := s.Exprs[0].(*ast.FuncCallExpr); ok {
			return c.tailCall(e)
		}
	}
	list := c.list(s.Exprs)
	return func(m *Machine) flow {
		m.results = list.evaluate(m)
		return returns
	}
}

func (c *compiler) tailCall(e *ast.FuncCallExpr) statement {
	call := c.call(e)
	return func(m *Machine) flow {
		at := call.prepare(m)
		if m.callable(at, &call.site).native != nil {
			m.results = m.call(at, &call.site)
			return returns
		}
		m.results = m.stack[at:]
		return callsTail
	}
}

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
	condition, steps := priced(c, c.expression, s.Condition)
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
	condition, steps := priced(c, c.expression, s.Condition)
	return func(m *Machine) flow {
		for {
			if next := body(m); next != continues {
				return afterLoop(next)
			}
			m.Spend(steps)
			if IsTrue(condition(m)) {
				return continues
			}
		}
	}
}

func (c *compiler) numericLoop(s *ast.NumberForStmt) statement {
	defer c.closeScope(len(c.locals))
	first := c.expression(s.Init)
	last := c.expression(s.Limit)
	stride := constant(1.0)
	line := s.Line()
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
		a := first(m)
		b := last(m)
		c := stride(m)
		i := number(m, a, "initial value")
		limit := number(m, b, "limit")
		step := number(m, c, "step")
		// Lua's C implementation subtracts the step and adds it again before the first iteration,
		// which rounds fractions.
		for i = i - step + step; (step > 0 && i <= limit) || (!(step > 0) && limit <= i); i += step {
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
	list := c.list(s.Exprs)
	line := s.Line()
	generator := &site{"local", "(for generator)"}
	variables := c.declare(line, s.Names...)
	body := c.loopBody(s.Stmts)
	return func(m *Machine) flow {
		values := list.evaluate(m)
		iterator := nth(values, 0)
		state := nth(values, 1)
		control := nth(values, 2)
		for {
			m.Spend(2 + len(variables))
			at := len(m.stack)
			m.pushAll([]Value{iterator, state, control})
			m.line = line
			m.callable(at, nil)
			values = m.call(at, generator)
			control = nth(values, 0)
			if control == nil {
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

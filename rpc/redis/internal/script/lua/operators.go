package lua

import (
	"math"
	"strings"
)

// site describes an operand for error messages, such as "local 'x'".
type site struct{ kind, name string }

func (m *Machine) failOperand(action string, v Value, s *site) {
	if s == nil || s.kind == "" {
		m.failHere("attempt to %s a %s value", action, TypeName(v))
	}
	m.failHere("attempt to %s %s '%s' (a %s value)", action, s.kind, s.name, TypeName(v))
}

// maxChain limits how many metatables one access follows.
const maxChain = 100

// Index returns v[key].
func (m *Machine) Index(v, key Value) Value { return m.index(v, key, nil) }

func (m *Machine) index(v, key Value, s *site) Value {
	for range maxChain {
		t, isTable := v.(*Table)
		if isTable {
			if found := m.Get(t, key); found != nil || t.meta == nil {
				return found
			}
		}
		switch handler := m.Metafield(v, "__index").(type) {
		case nil:
			if !isTable {
				m.failOperand("index", v, s)
			}
			return nil
		case *Function:
			return m.CallOne(handler, v, key)
		default:
			v = handler
			s = nil
		}
	}
	m.failHere("loop in gettable")
	return nil
}

// assign performs target[key] = v.
func (m *Machine) assign(target, key, v Value, s *site) {
	for range maxChain {
		handler := m.Metafield(target, "__newindex")
		if t, ok := target.(*Table); ok && (handler == nil || key == nil || m.Get(t, key) != nil) {
			m.Set(t, key, v)
			return
		}
		switch handler.(type) {
		case nil:
			m.failOperand("index", target, s)
		case *Function:
			m.Call(handler, target, key, v)
			return
		}
		target = handler
		s = nil
	}
	m.failHere("loop in settable")
}

// arithmetic is an operator on numbers.
type arithmetic struct {
	event Value
	steps int
	apply func(a, b float64) float64
}

func arithmeticOf(operator string) arithmetic {
	switch operator {
	case "+":
		return arithmetic{"__add", 1, func(a, b float64) float64 { return a + b }}
	case "-":
		return arithmetic{"__sub", 1, func(a, b float64) float64 { return a - b }}
	case "*":
		return arithmetic{"__mul", 1, func(a, b float64) float64 { return a * b }}
	case "/":
		return arithmetic{"__div", 1, func(a, b float64) float64 { return a / b }}
	case "%": // float64() forces the product to be rounded, which a fused multiply-add would skip.
		return arithmetic{"__mod", 1, func(a, b float64) float64 { return a - float64(math.Floor(a/b)*b) }}
	case "^":
		return arithmetic{"__pow", 8, Pow}
	}
	return arithmetic{"__unm", 1, func(a, _ float64) float64 { return -a }}
}

// Pow is the operator ^. Unlike math.Pow, Pow rounds the powers of 10 correctly.
func Pow(a, b float64) float64 {
	if a == 10 && b == math.Trunc(b) && math.Abs(b) < 32 {
		return math.Pow10(int(b))
	}
	return math.Pow(a, b)
}

// calculate applies an operator to operands that are not both numbers.
func (m *Machine) calculate(op *arithmetic, a, b Value, sites *[2]site) Value {
	x, firstValid := m.ToNumber(a)
	y, secondValid := m.ToNumber(b)
	if firstValid && secondValid {
		return op.apply(x, y)
	}
	return m.delegate(op.event, "perform arithmetic on", a, b, firstValid, &sites[0], &sites[1])
}

// delegate calls the metamethod of a binary operator. Without a metamethod, the error names the first invalid operand.
func (m *Machine) delegate(event Value, action string, a, b Value, firstValid bool, first, second *site) Value {
	handler := m.Metafield(a, event)
	if handler == nil {
		handler = m.Metafield(b, event)
	}
	switch {
	case handler != nil:
	case firstValid:
		m.failOperand(action, b, second)
	default:
		m.failOperand(action, a, first)
	}
	return m.CallOne(handler, a, b)
}

func isText(v Value) bool {
	switch v.(type) {
	case string, float64:
		return true
	}
	return false
}

// concatenate joins the values of m.stack[at:] from right to left, and pops the values.
func (m *Machine) concatenate(at int, sites []site) Value {
	for end := len(m.stack); end-at > 1; end = len(m.stack) {
		from := end
		size := 0
		for from > at && isText(m.stack[from-1]) {
			from--
		}
		var joined Value
		if end-from < 2 {
			from = end - 2
			a, b := m.stack[from], m.stack[from+1]
			joined = m.delegate("__concat", "concatenate", a, b, isText(a), &sites[from-at], &sites[from-at+1])
		} else {
			parts := make([]string, 0, 8)
			for _, v := range m.stack[from:end] {
				part, _ := m.ToString(v)
				parts = append(parts, part)
				size = size + len(part)
			}
			m.Allocate(size)
			m.Spend(2 * len(parts))
			joined = strings.Join(parts, "")
		}
		m.stack = append(m.stack[:from], joined)
	}
	joined := m.stack[at]
	m.stack = m.stack[:at]
	return joined
}

// Same reports whether two values are equal, and ignores metatables.
func (m *Machine) Same(a, b Value) bool {
	if s, ok := a.(string); ok {
		other, ok := b.(string)
		if !ok || len(s) != len(other) {
			return false
		}
		m.Spend(len(s) / BytesPerStep)
	}
	return a == b
}

func (m *Machine) equal(a, b Value) bool {
	if m.Same(a, b) {
		return true
	}
	_, isTable := a.(*Table)
	if !isTable {
		return false
	}
	result, _ := m.askBoth("__eq", a, b)
	return result
}

// askBoth calls the metamethod of a comparison, if both operands have the same metamethod.
func (m *Machine) askBoth(event, a, b Value) (result, found bool) {
	handler := m.Metafield(a, event)
	if handler == nil || !m.Same(handler, m.Metafield(b, event)) {
		return false, false
	}
	return IsTrue(m.CallOne(handler, a, b)), true
}

// Less returns a < b, or a <= b with orEqual.
func (m *Machine) Less(a, b Value, orEqual bool) bool {
	switch x := a.(type) {
	case float64:
		if y, ok := b.(float64); ok {
			return x < y || (orEqual && x == y)
		}
	case string:
		if y, ok := b.(string); ok {
			m.Spend(1 + min(len(x), len(y))/BytesPerStep)
			order := strings.Compare(x, y)
			return order < 0 || (orEqual && order == 0)
		}
	}
	if TypeName(a) != TypeName(b) {
		m.failHere("attempt to compare %s with %s", TypeName(a), TypeName(b))
	}
	if orEqual {
		if result, found := m.askBoth("__le", a, b); found {
			return result
		}
		a, b = b, a
	}
	result, found := m.askBoth("__lt", a, b)
	if !found {
		m.failHere("attempt to compare two %s values", TypeName(a))
	}
	return result != orEqual
}

package lua

// Call is a call from Lua to a function written in Go. The methods count arguments from 1, and raise an error
// if an argument has the wrong type.
type Call struct {
	*Machine
	Args []Value
}

// Return returns the results of the function. Up to four results need no allocation.
func (c Call) Return(results ...Value) []Value { return append(c.returned[:0], results...) }

// Results returns space for n results. If n exceeds the stack limit of Lua's C implementation,
// Results raises an error with the message.
func (c Call) Results(n int, message string) []Value {
	c.CheckResults(n, message)
	if n <= len(c.returned) {
		return c.returned[:n]
	}
	c.Allocate(n * valueBytes)
	c.Spend(2 * n)
	return make([]Value, n)
}

// CheckResults raises an error with the message if n results exceed the stack limit of Lua's C implementation.
func (c Call) CheckResults(n int, message string) {
	const maxValues = 8000
	if n < 0 || n > maxValues-len(c.Args) {
		c.Fail("%s", message)
	}
}

// Arg returns argument n, or nil if the argument is missing.
func (c Call) Arg(n int) Value { return nth(c.Args, n-1) }

// Check raises an error about an argument unless a condition holds.
func (c Call) Check(condition bool, n int, problem string) {
	if condition {
		return
	}
	name := "?"
	if c.site != nil && c.site.kind != "" {
		name = c.site.name
		if c.site.kind == "method" {
			n--
			if n == 0 {
				c.Fail("calling '%s' on bad self (%s)", name, problem)
			}
		}
	}
	c.Fail("bad argument #%d to '%s' (%s)", n, name, problem)
}

func (c Call) checkType(condition bool, n int, want string) {
	if condition {
		return
	}
	got := "no value"
	if n <= len(c.Args) {
		got = TypeName(c.Arg(n))
	}
	c.Check(false, n, want+" expected, got "+got)
}

// Any returns an argument that must be present.
func (c Call) Any(n int) Value {
	c.Check(n <= len(c.Args), n, "value expected")
	return c.Args[n-1]
}

// Table returns an argument that is a table.
func (c Call) Table(n int) *Table {
	t, ok := c.Arg(n).(*Table)
	c.checkType(ok, n, "table")
	return t
}

// Function returns an argument that is a function.
func (c Call) Function(n int) *Function {
	f, ok := c.Arg(n).(*Function)
	c.checkType(ok, n, "function")
	return f
}

// String returns an argument that is a string or a number.
func (c Call) String(n int) string {
	s, ok := c.ToString(c.Arg(n))
	c.checkType(ok, n, "string")
	return s
}

// StringOr is String for an optional argument.
func (c Call) StringOr(n int, fallback string) string {
	if c.Arg(n) == nil {
		return fallback
	}
	return c.String(n)
}

// Number returns an argument that is a number or a numeric string.
func (c Call) Number(n int) float64 {
	f, ok := c.ToNumber(c.Arg(n))
	c.checkType(ok, n, "number")
	return f
}

// Long returns a numeric argument, truncated to an integer.
func (c Call) Long(n int) int { return int(Truncate(c.Number(n))) }

// LongOr is Long for an optional argument.
func (c Call) LongOr(n, fallback int) int {
	if c.Arg(n) == nil {
		return fallback
	}
	return c.Long(n)
}

// Int returns argument n as an integer cut to 32 bits, as most library functions of C Lua read it.
func (c Call) Int(n int) int { return int(int32(c.Long(n))) }

// IntOr is Int for an optional argument.
func (c Call) IntOr(n, fallback int) int { return int(int32(c.LongOr(n, fallback))) }

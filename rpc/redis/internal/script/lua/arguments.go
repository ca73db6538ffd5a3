package lua

// Call is a call of a function in Go. Its methods count arguments from 1, and raise an error if an
// argument has the wrong type.
type Call struct {
	*Machine
	Args []Value
}

// Return returns results without an allocation, if they are few.
func (c Call) Return(results ...Value) []Value { return append(c.returned[:0], results...) }

// Results returns space for a number of results. It raises an error with the message if the C
// implementation has none.
func (c Call) Results(n int, message string) []Value {
	if c.CheckResults(n, message); n <= len(c.returned) {
		return c.returned[:n]
	}
	c.Allocate(n * valueBytes)
	c.Spend(2 * n)
	return make([]Value, n)
}

// CheckResults raises the error of Results.
func (c Call) CheckResults(n int, message string) {
	const maxValues = 8000
	if n < 0 || n > maxValues-len(c.Args) {
		c.Fail("%s", message)
	}
}

// Arg returns an argument, or nil if it is missing.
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
			if n--; n == 0 {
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

// Number returns an argument that is a number, or a string that contains one.
func (c Call) Number(n int) float64 {
	f, ok := c.ToNumber(c.Arg(n))
	c.checkType(ok, n, "number")
	return f
}

// Long returns a number without its fraction.
func (c Call) Long(n int) int { return int(Truncate(c.Number(n))) }

// LongOr is Long for an optional argument.
func (c Call) LongOr(n, fallback int) int {
	if c.Arg(n) == nil {
		return fallback
	}
	return c.Long(n)
}

// Int returns the low 32 bits of Long, which is what most functions of the C implementation use.
func (c Call) Int(n int) int { return int(int32(c.Long(n))) }

// IntOr is Int for an optional argument.
func (c Call) IntOr(n, fallback int) int { return int(int32(c.LongOr(n, fallback))) }

package lua

import (
	"math"
	"strconv"
	"strings"
)

// Value is nil, a bool, a float64, a string, a *Table, a *Function, a *Coroutine or Null.
type Value = any

// Null stands for the null of JSON, and is the only userdata.
type Null struct{}

// TypeName returns the result of Lua's function type for a value.
func TypeName(v Value) string {
	switch v.(type) {
	case nil:
		return "nil"
	case bool:
		return "boolean"
	case float64:
		return "number"
	case string:
		return "string"
	case *Table:
		return "table"
	case *Function:
		return "function"
	case *Coroutine:
		return "thread"
	}
	return "userdata"
}

// IsTrue reports whether a value is neither nil nor false.
func IsTrue(v Value) bool {
	b, isBool := v.(bool)
	return b || (!isBool && v != nil)
}

// ToNumber converts a number or a numeric string.
func (m *Machine) ToNumber(v Value) (float64, bool) {
	switch v := v.(type) {
	case float64:
		return v, true
	case string:
		m.Spend(len(v) / 4)
		text := strings.Trim(BeforeNUL(v), Spaces)
		f, n := m.ScanNumber(text)
		return f, n > 0 && n == len(text)
	}
	return 0, false
}

// ToString converts a string or a number.
func (m *Machine) ToString(v Value) (string, bool) {
	switch v := v.(type) {
	case string:
		return v, true
	case float64:
		m.Allocate(24)
		m.Spend(8)
		return FormatNumber(v, 14), true
	}
	return "", false
}

// Spaces are the bytes that count as white space.
const Spaces = " \t\n\v\f\r"

// BeforeNUL returns s up to the first NUL byte, which is all that a C function would see.
func BeforeNUL(s string) string {
	s, _, _ = strings.Cut(s, "\x00")
	return s
}

// Truncate converts a number to an integer like C on amd64: a number out of range becomes the lowest integer.
func Truncate(f float64) int64 {
	if f >= -(1<<63) && f < 1<<63 {
		return int64(f)
	}
	return math.MinInt64
}

// FormatNumber formats a number like %g in C, with a number of significant digits.
func FormatNumber(f float64, digits int) string {
	switch {
	case digits >= 14 && f != 0 && math.Abs(f) < 1e14 && f == math.Trunc(f):
		return strconv.FormatInt(int64(f), 10)
	case math.IsNaN(f) && math.Signbit(f):
		return "-nan"
	case math.IsNaN(f):
		return "nan"
	case math.IsInf(f, 1):
		return "inf"
	case math.IsInf(f, -1):
		return "-inf"
	}
	return strconv.FormatFloat(f, 'g', digits, 64)
}

// ScanNumber reads the number at the start of s like strtod in C. The length is 0 if there is no number.
func (m *Machine) ScanNumber(s string) (f float64, length int) {
	const extremeSteps = 1500 // Exact rounding is slow with large exponents.
	f, length = scanNumber(s)
	m.Spend(6 + length)
	if size := math.Abs(f); size > 1e30 || (size < 1e-30 && strings.ContainsAny(s[:length], "123456789")) {
		m.Spend(extremeSteps)
	}
	return f, length
}

func scanNumber(s string) (f float64, length int) {
	at := 0
	accept := func(word string) bool {
		found := len(s)-at >= len(word) && strings.EqualFold(s[at:at+len(word)], word)
		if found {
			at += len(word)
		}
		return found
	}
	digits := func(hex bool) int {
		from := at
		for at < len(s) && (s[at]-'0' < 10 || (hex && (s[at]|0x20)-'a' < 6)) {
			at++
		}
		return at - from
	}
	sign := 1.0
	if !accept("+") && accept("-") {
		sign = -1
	}
	unsigned := at
	switch {
	case at < len(s) && s[at] <= '9':
	case accept("infinity"), accept("inf"):
		return math.Inf(int(sign)), at
	case accept("nan"):
		return math.Copysign(math.NaN(), sign), at
	}
	hex := accept("0x")
	exponent := "e"
	missing := ""
	if hex {
		exponent = "p"
		missing = "p0"
	}
	n := digits(hex)
	if accept(".") {
		n += digits(hex)
	}
	switch {
	case n == 0 && hex:
		return math.Copysign(0, sign), unsigned + 1
	case n == 0:
		return 0, 0
	}
	end := at
	if accept(exponent) {
		_ = accept("+") || accept("-")
		if digits(false) > 0 {
			end = at
			missing = ""
		}
	}
	f, _ = strconv.ParseFloat(s[:end]+missing, 64) // The syntax is valid, and an overflow gives infinity.
	return f, end
}

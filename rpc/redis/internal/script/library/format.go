package library

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// directive is a conversion of printf in C, such as %5.2f. Package fmt differs from printf in many corner cases.
type directive struct {
	flags     string
	width     int
	precision int // precision is -1 if none is given.
	verb      byte
}

func format(c lua.Call) []lua.Value {
	template := c.String(1)
	out := c.NewBuffer()
	for n := 2; ; {
		plain, rest, found := strings.Cut(template, "%")
		out.Add(plain)
		if !found {
			return c.Return(out.String())
		}
		template, found = strings.CutPrefix(rest, "%")
		if found {
			out.AddByte('%')
			continue
		}
		c.Check(n <= len(c.Args), n, "no value")
		c.Spend(16)
		var d directive
		template = d.parse(c, rest)
		d.write(c, out, n)
		n++
	}
}

// parse reads what follows a percent sign, and returns the rest.
func (d *directive) parse(c lua.Call, s string) string {
	const flags = "-+ #0"
	rest := strings.TrimLeft(s[:min(len(s), len(flags)+1)], flags)
	d.flags = s[:min(len(s), len(flags)+1)-len(rest)]
	if len(d.flags) > len(flags) {
		c.Fail("invalid format (repeated flags)")
	}
	s = s[len(d.flags):]
	number := func() (n int) {
		for i := 0; i < 2 && isDigit(byteAt(s, 0)); i++ {
			n = 10*n + int(s[0]-'0')
			s = s[1:]
		}
		return n
	}
	d.width = number()
	d.precision = -1
	if byteAt(s, 0) == '.' {
		s = s[1:]
		d.precision = number()
	}
	d.verb = byteAt(s, 0)
	if isDigit(d.verb) {
		c.Fail("invalid format (width or precision too long)")
	}
	return s[min(1, len(s)):]
}

func (d *directive) has(flag string) bool { return strings.Contains(d.flags, flag) }

func (d *directive) write(c lua.Call, out *lua.Buffer, n int) {
	switch d.verb {
	case 'c':
		out.Add(lua.BeforeNUL(d.pad("", string([]byte{byte(c.Long(n))}), false)))
	case 'd', 'i':
		i := lua.Truncate(c.Number(n))
		out.Add(d.integer(d.sign(i < 0), strings.TrimPrefix(strconv.FormatInt(i, 10), "-")))
	case 'o', 'u', 'x', 'X':
		out.Add(d.unsigned(toUnsigned(c.Number(n))))
	case 'e', 'E', 'f', 'g', 'G':
		f := c.Number(n)
		_, exponent := math.Frexp(f)
		c.Spend(20 + 4*max(d.precision, exponent, -exponent))
		out.Add(d.float(f))
	case 'q':
		quote(out, c.String(n))
	case 's':
		s := c.String(n)
		if d.precision >= 0 || len(s) < 100 { // C Lua's %s copies a long string unchanged unless a precision is given.
			if d.precision >= 0 {
				s = s[:min(len(s), d.precision)]
			}
			s = d.pad("", lua.BeforeNUL(s), false)
		}
		out.Add(s)
	default:
		c.Fail("invalid option '%%%s' to 'format'", lua.BeforeNUL(string([]byte{d.verb})))
	}
}

// toUnsigned converts a number like C on amd64.
func toUnsigned(f float64) uint64 {
	if f >= 1<<63 {
		return uint64(lua.Truncate(f-(1<<63))) ^ 1<<63
	}
	return uint64(lua.Truncate(f))
}

// pad pads prefix and body to the directive's field width. Padding zeros go between the prefix and the body.
func (d *directive) pad(prefix, body string, numeric bool) string {
	missing := max(d.width-len(prefix)-len(body), 0)
	switch {
	case d.has("-"):
		return prefix + body + strings.Repeat(" ", missing)
	case numeric && d.has("0"):
		return prefix + strings.Repeat("0", missing) + body
	}
	return strings.Repeat(" ", missing) + prefix + body
}

func (d *directive) sign(negative bool) string {
	switch {
	case negative:
		return "-"
	case d.has("+"):
		return "+"
	case d.has(" "):
		return " "
	}
	return ""
}

func (d *directive) integer(prefix, digits string) string {
	if digits == "0" && d.precision == 0 {
		digits = ""
	}
	digits = strings.Repeat("0", max(d.precision-len(digits), 0)) + digits
	if d.verb == 'o' && d.has("#") && !strings.HasPrefix(digits, "0") {
		digits = "0" + digits
	}
	return d.pad(prefix, digits, d.precision < 0)
}

func (d *directive) unsigned(u uint64) string {
	switch d.verb {
	case 'o':
		return d.integer("", strconv.FormatUint(u, 8))
	case 'u':
		return d.integer("", strconv.FormatUint(u, 10))
	}
	prefix := ""
	if d.has("#") && u != 0 {
		prefix = "0x"
	}
	return d.inCase(d.integer(prefix, strconv.FormatUint(u, 16)))
}

func (d *directive) float(f float64) string {
	sign := d.sign(math.Signbit(f))
	magnitude := math.Abs(f)
	precision := d.precision
	if math.IsNaN(f) || math.IsInf(f, 0) {
		return d.inCase(d.pad(sign, lua.FormatNumber(magnitude, 1), false))
	}
	if precision < 0 {
		precision = 6
	}
	verb := d.verb | ('a' - 'A')
	if verb == 'g' {
		precision = max(precision, 1)
	}
	if d.has("#") {
		return d.inCase(d.pad(sign, fmt.Sprintf("%#.*"+string(verb), precision, magnitude), true))
	}
	return d.inCase(d.pad(sign, strconv.FormatFloat(magnitude, verb, precision, 64), true))
}

// inCase converts text to upper case if the verb is an upper-case letter.
func (d *directive) inCase(text string) string {
	if d.verb < 'a' {
		return strings.ToUpper(text)
	}
	return text
}

func quote(out *lua.Buffer, s string) {
	out.AddByte('"')
	for i := range len(s) {
		switch s[i] {
		case '"', '\\', '\n':
			out.AddByte('\\', s[i])
		case '\r':
			out.Add(`\r`)
		case 0:
			out.Add(`\000`)
		default:
			out.AddByte(s[i])
		}
	}
	out.AddByte('"')
}

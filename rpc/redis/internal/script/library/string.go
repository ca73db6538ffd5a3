package library

import (
	"math"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

func stringLibrary() functions {
	return functions{
		"byte": byteValues, "char": fromBytes, "sub": substring, "rep": repeat, "format": format,
		"find": find, "match": match, "gmatch": gmatch, "gfind": gmatch, "gsub": gsub,
		"len":     func(c lua.Call) []lua.Value { return c.Return(float64(len(c.String(1)))) },
		"reverse": rewriting(slices.Reverse),
		"lower":   rewriting(func(b []byte) { changeCase(b, 'A') }),
		"upper":   rewriting(func(b []byte) { changeCase(b, 'a') }),
	}
}

func rewriting(change func([]byte)) function {
	return func(c lua.Call) []lua.Value {
		s := c.String(1)
		c.Allocate(2 * len(s))
		c.Spend(len(s) / 8)
		b := []byte(s)
		change(b)
		return c.Return(string(b))
	}
}

// changeCase flips the case of the 26 letters that begin at first, which is 'a' or 'A'.
func changeCase(b []byte, first byte) {
	for i := range b {
		if b[i]-first < 26 {
			b[i] ^= 'a' - 'A'
		}
	}
}

// absolute resolves a 1-based position in s. A negative position counts from the end. The result is at least 0.
func absolute(position int, s string) int {
	if position < 0 {
		position += len(s) + 1
	}
	return max(position, 0)
}

// between returns the bytes of s from position first to position last, both inclusive and counted from 1.
func between(s string, first, last int) string {
	first = max(first, 1)
	last = min(last, len(s))
	if first > last {
		return ""
	}
	return s[first-1 : last]
}

func substring(c lua.Call) []lua.Value {
	s := c.String(1)
	return c.Return(between(s, absolute(c.Long(2), s), absolute(c.LongOr(3, -1), s)))
}

func byteValues(c lua.Call) []lua.Value {
	s := c.String(1)
	first := absolute(c.LongOr(2, 1), s)
	s = between(s, first, absolute(c.LongOr(3, first), s))
	values := c.Results(len(s), "stack overflow (string slice too long)")
	for i := range values {
		values[i] = float64(s[i])
	}
	return values
}

func fromBytes(c lua.Call) []lua.Value {
	out := c.NewBuffer()
	for n := 1; n <= len(c.Args); n++ {
		code := c.Int(n)
		c.Check(code >= 0 && code <= math.MaxUint8, n, "invalid value")
		out.AddByte(byte(code))
	}
	return c.Return(out.String())
}

func repeat(c lua.Call) []lua.Value {
	s := c.String(1)
	n := max(c.Int(2), 0)
	c.Allocate(len(s) * n)
	return c.Return(strings.Repeat(s, n))
}

func find(c lua.Call) []lua.Value {
	s, pattern, from := searchArguments(c)
	if lua.IsTrue(c.Arg(4)) || !strings.ContainsAny(lua.BeforeNUL(pattern), "^$*+?.([%-") {
		at := findPlain(c, s[from:], pattern)
		if at < 0 {
			return c.Return(nil)
		}
		return c.Return(float64(from+at+1), float64(from+at+len(pattern)))
	}
	m := newMatcher(c, s, pattern)
	start, end := m.search(from, m.cutAnchor())
	if start < 0 {
		return c.Return(nil)
	}
	return m.appendCaptures(c.Return(float64(start+1), float64(end)))
}

// findPlain is strings.Index, but charges the script's budget only for the bytes searched, not for the whole string.
func findPlain(c lua.Call, s, part string) int {
	for from, window := 0, 256+len(part); from <= len(s); from += window {
		c.Spend(window / 8)
		if at := strings.Index(s[from:min(from+window+len(part), len(s))], part); at >= 0 {
			return from + at
		}
	}
	return -1
}

func searchArguments(c lua.Call) (s, pattern string, from int) {
	s = c.String(1)
	pattern = c.String(2)
	c.Spend(len(pattern) / 4)
	return s, pattern, min(max(absolute(c.LongOr(3, 1), s)-1, 0), len(s))
}

func match(c lua.Call) []lua.Value {
	s, pattern, from := searchArguments(c)
	m := newMatcher(c, s, pattern)
	if start, end := m.search(from, m.cutAnchor()); start >= 0 {
		return m.results(start, end)
	}
	return c.Return(nil)
}

func gmatch(c lua.Call) []lua.Value {
	s := c.String(1)
	pattern := c.String(2)
	from := 0
	return c.Return(c.NewNative(func(c lua.Call) []lua.Value {
		m := newMatcher(c, s, pattern)
		start, end := m.search(from, false)
		if start < 0 {
			return nil
		}
		from = max(end, start+1)
		return m.results(start, end)
	}))
}

func gsub(c lua.Call) []lua.Value {
	s := c.String(1)
	pattern := c.String(2)
	limit := c.IntOr(4, len(s)+1)
	replacement := c.Arg(3)
	if text, ok := c.ToString(replacement); ok {
		replacement = text
	}
	c.Check(slices.Contains([]string{"string", "table", "function"}, lua.TypeName(replacement)),
		3, "string/function/table expected")
	m := newMatcher(c, s, pattern)
	out := c.NewBuffer()
	if m.cutAnchor() {
		limit = min(limit, 1)
	}
	copied := 0
	count := 0
	for from := 0; count < limit; count++ {
		start, end := m.search(from, strings.HasPrefix(pattern, "^"))
		if start < 0 {
			break
		}
		out.Add(s[copied:start])
		m.replace(out, replacement, start, end)
		copied = end
		from = max(end, start+1)
	}
	out.Add(s[copied:])
	return c.Return(out.String(), float64(count))
}

// replace appends to out what string.gsub substitutes for the match from start to end.
func (m *matcher) replace(out *lua.Buffer, replacement lua.Value, start, end int) {
	var v lua.Value
	switch r := replacement.(type) {
	case string:
		m.expand(out, r, start, end)
		return
	case *lua.Table:
		v = m.c.Index(r, m.capture(0, start, end))
	default:
		v = m.c.CallOne(r, m.results(start, end)...)
	}
	text, ok := m.c.ToString(v)
	if !lua.IsTrue(v) {
		text = m.subject[start:end]
	} else if !ok {
		m.c.Fail("invalid replacement value (a %s)", lua.TypeName(v))
	}
	out.Add(text)
}

// expand appends a replacement string of string.gsub to out, with %0 to %9 replaced by the match and its captures.
func (m *matcher) expand(out *lua.Buffer, template string, start, end int) {
	for {
		plain, rest, escaped := strings.Cut(template, "%")
		out.Add(plain)
		if !escaped {
			return
		}
		switch code := byteAt(rest, 0); {
		case code == '0':
			out.Add(m.subject[start:end])
		case isDigit(code):
			text, _ := m.c.ToString(m.capture(int(code-'1'), start, end))
			out.Add(text)
		default:
			out.AddByte(code)
		}
		template = rest[min(1, len(rest)):]
	}
}

// byteAt returns s[i], or 0 if i is beyond the end.
func byteAt(s string, i int) byte {
	if i < len(s) {
		return s[i]
	}
	return 0
}

func isDigit(b byte) bool { return b-'0' < 10 }

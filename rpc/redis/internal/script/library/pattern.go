package library

import (
	"strings"

	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// matcher matches a pattern by backtracking (Lua 5.1 Reference Manual, section 5.4.1).
// Backtracking can take exponential time, so every comparison counts against the script's work budget.
type matcher struct {
	c                lua.Call
	subject, pattern string
	captures         []span
}

// span is a capture of a pattern. end may hold the special value unfinished or positional.
type span struct{ start, end int }

const (
	unfinished = -1
	positional = -2

	noMatch     = -1
	maxCaptures = 32
)

func newMatcher(c lua.Call, subject, pattern string) *matcher {
	c.Spend(8 + len(pattern)/lua.BytesPerStep)
	return &matcher{c: c, subject: subject, pattern: lua.BeforeNUL(pattern)}
}

// cutAnchor removes a ^ from the start of the pattern, and reports whether the pattern was anchored.
func (m *matcher) cutAnchor() (anchored bool) {
	m.pattern, anchored = strings.CutPrefix(m.pattern, "^")
	return anchored
}

// search returns the first match of the pattern that starts at or after the index from, or noMatch.
func (m *matcher) search(from int, anchored bool) (start, end int) {
	for start = from; start <= len(m.subject) && (start == from || !anchored); start++ {
		m.captures = m.captures[:0]
		end = m.try(start, 0)
		if end != noMatch {
			return start, end
		}
	}
	return noMatch, noMatch
}

// try calls match, and charges the script's budget for the recursion.
func (m *matcher) try(s, p int) int {
	m.c.Descend(1)
	end := m.match(s, p)
	m.c.Descend(-1)
	return end
}

// match matches pattern[p:] against subject[s:], and returns the end of the match, or noMatch.
func (m *matcher) match(s, p int) int {
	for m.c.Spend(1); p < len(m.pattern) && s != noMatch; m.c.Spend(1) {
		switch first, second := m.pattern[p], byteAt(m.pattern, p+1); {
		case first == '(' && second == ')':
			return m.open(span{s, positional}, p+2)
		case first == '(':
			return m.open(span{s, unfinished}, p+1)
		case first == ')':
			return m.close(s, p+1)
		case first == '$' && second == 0:
			if s < len(m.subject) {
				return noMatch
			}
			return s
		case first == '%' && second == 'b':
			s = m.balanced(s, p+2)
			p = p + 4
		case first == '%' && second == 'f':
			s, p = m.frontier(s, p+2)
		case first == '%' && isDigit(second):
			s = m.again(s, int(second)-'1')
			p = p + 2
		default:
			class := m.class(p)
			p += len(class)
			switch byteAt(m.pattern, p) {
			case '?':
				if m.has(s, class) {
					if end := m.try(s+1, p+1); end != noMatch {
						return end
					}
				}
				p++
			case '*':
				return m.longest(s, 0, class, p+1)
			case '+':
				return m.longest(s, 1, class, p+1)
			case '-':
				return m.shortest(s, class, p+1)
			default:
				if !m.has(s, class) {
					return noMatch
				}
				s++
			}
		}
	}
	return s
}

func (m *matcher) longest(s, least int, class string, p int) int {
	n := 0
	for m.has(s+n, class) {
		n++
	}
	for ; n >= least; n-- {
		if end := m.try(s+n, p); end != noMatch {
			return end
		}
	}
	return noMatch
}

func (m *matcher) shortest(s int, class string, p int) int {
	for ; ; s++ {
		if end := m.try(s, p); end != noMatch || !m.has(s, class) {
			return end
		}
	}
}

func (m *matcher) open(capture span, p int) int {
	if len(m.captures) == maxCaptures {
		m.c.Fail("too many captures")
	}
	m.captures = append(m.captures, capture)
	end := m.try(capture.start, p)
	if end == noMatch {
		m.captures = m.captures[:len(m.captures)-1]
	}
	return end
}

func (m *matcher) close(s, p int) int {
	i := len(m.captures) - 1
	for i >= 0 && m.captures[i].end != unfinished {
		i--
	}
	if i < 0 {
		m.c.Fail("invalid pattern capture")
	}
	m.captures[i].end = s
	end := m.try(s, p)
	if end == noMatch {
		m.captures[i].end = unfinished
	}
	return end
}

// again matches a back-reference such as %1: the text of capture i must appear at index s of the subject.
func (m *matcher) again(s, i int) int {
	if i < 0 || i >= len(m.captures) || m.captures[i].end == unfinished {
		m.c.Fail("invalid capture index")
	}
	if m.captures[i].end == positional {
		return noMatch
	}
	text := m.subject[m.captures[i].start:m.captures[i].end]
	m.c.Spend(len(text) / lua.BytesPerStep)
	if !strings.HasPrefix(m.subject[s:], text) {
		return noMatch
	}
	return s + len(text)
}

// balanced matches the Lua pattern item %bxy, whose x and y are at pattern[p:], against subject[s:].
func (m *matcher) balanced(s, p int) int {
	if p+2 > len(m.pattern) {
		m.c.Fail("unbalanced pattern")
	}
	if byteAt(m.subject, s) != m.pattern[p] {
		return noMatch
	}
	for s, depth := s+1, 1; s < len(m.subject); s++ {
		m.c.Spend(1)
		switch m.subject[s] {
		case m.pattern[p+1]:
			depth--
			if depth == 0 {
				return s + 1
			}
		case m.pattern[p]:
			depth++
		}
	}
	return noMatch
}

// frontier matches the Lua pattern item %f[set], whose set is at pattern[p:], at subject[s]. The set ends before next.
func (m *matcher) frontier(s, p int) (end, next int) {
	if byteAt(m.pattern, p) != '[' {
		m.c.Fail("missing '[' after '%%f' in pattern")
	}
	set := m.class(p)
	previous := byte(0)
	if s > 0 {
		previous = m.subject[s-1]
	}
	if inSet(previous, set) || !inSet(byteAt(m.subject, s), set) {
		s = noMatch
	}
	return s, p + len(set)
}

// capture returns capture i of the match from start to end. Without captures, capture 0 is the whole match.
func (m *matcher) capture(i, start, end int) lua.Value {
	switch {
	case i == 0 && len(m.captures) == 0:
		return m.subject[start:end]
	case i >= len(m.captures):
		m.c.Fail("invalid capture index")
	case m.captures[i].end == unfinished:
		m.c.Fail("unfinished capture")
	case m.captures[i].end == positional:
		return float64(m.captures[i].start + 1)
	}
	return m.subject[m.captures[i].start:m.captures[i].end]
}

func (m *matcher) appendCaptures(values []lua.Value) []lua.Value {
	m.c.Spend(2 * len(m.captures))
	for i := range m.captures {
		values = append(values, m.capture(i, 0, 0))
	}
	return values
}

// results returns the captures, or the match if there are none.
func (m *matcher) results(start, end int) []lua.Value {
	if len(m.captures) == 0 {
		return m.c.Return(m.subject[start:end])
	}
	return m.appendCaptures(m.c.Return())
}

// class returns the character class that begins at index p of the Lua pattern, such as "a", "%d" or "[a-z]".
func (m *matcher) class(p int) string {
	end := p + 1
	switch m.pattern[p] {
	case '%':
		end++
		if end > len(m.pattern) {
			m.c.Fail("malformed pattern (ends with '%%')")
		}
	case '[':
		if byteAt(m.pattern, end) == '^' {
			end++
		}
		for first := end; end == first || byteAt(m.pattern, end) != ']'; end++ {
			if end >= len(m.pattern) {
				m.c.Fail("malformed pattern (missing ']')")
			} else if m.pattern[end] == '%' {
				end++
			}
		}
		end++
		m.c.Spend((end - p) / 2)
	}
	return m.pattern[p:end]
}

// has reports whether the byte at index s of the searched string exists and is in a character class, such as "%d".
func (m *matcher) has(s int, class string) bool {
	if s >= len(m.subject) {
		return false
	}
	m.c.Spend(1 + len(class)/4)
	switch class[0] {
	case '.':
		return true
	case '%':
		return inNamedClass(m.subject[s], class[1])
	case '[':
		return inSet(m.subject[s], class)
	}
	return m.subject[s] == class[0]
}

// inSet reports whether a byte is in a set such as "[a-z]". The string includes the brackets.
func inSet(b byte, set string) bool {
	items, negated := strings.CutPrefix(set[1:], "^")
	for len(items) > 1 {
		found := b == items[0]
		width := 1
		if items[0] == '%' {
			found = inNamedClass(b, items[1])
			width = 2
		} else if len(items) > 3 && items[1] == '-' {
			found = items[0] <= b && b <= items[2]
			width = 3
		}
		if found {
			return !negated
		}
		items = items[width:]
	}
	return negated
}

func inNamedClass(b, name byte) bool {
	const lowerCase = 'a' - 'A'
	letter := (b|lowerCase)-'a' < 26
	found := false
	switch name | lowerCase {
	case 'a':
		found = letter
	case 'c':
		found = b < ' ' || b == 0x7f
	case 'd':
		found = isDigit(b)
	case 'l':
		found = b-'a' < 26
	case 'p':
		found = b > ' ' && b < 0x7f && !letter && !isDigit(b)
	case 's':
		found = b == ' ' || b-'\t' < 5
	case 'u':
		found = b-'A' < 26
	case 'w':
		found = letter || isDigit(b)
	case 'x':
		found = isDigit(b) || (b|lowerCase)-'a' < 6
	case 'z':
		found = b == 0
	default:
		return b == name
	}
	return found == (name&lowerCase != 0)
}

package library

import "strings"

// class returns the part of the pattern at p that stands for one byte.
func (m *matcher) class(p int) string {
	end := p + 1
	switch m.pattern[p] {
	case '%':
		if end++; end > len(m.pattern) {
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

// has reports whether the subject has a byte of a class at s.
func (m *matcher) has(s int, class string) bool {
	if s >= len(m.subject) {
		return false
	}
	switch m.c.Spend(1 + len(class)/4); class[0] {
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
		found, width := b == items[0], 1
		if items[0] == '%' {
			found, width = inNamedClass(b, items[1]), 2
		} else if len(items) > 3 && items[1] == '-' {
			found, width = items[0] <= b && b <= items[2], 3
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
	letter, found := (b|lowerCase)-'a' < 26, false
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

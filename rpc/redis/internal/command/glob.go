package command

import (
	"regexp"
	"strconv"
	"strings"
)

// glob translates a pattern of Redis. All keys that match begin with the prefix.
func glob(pattern string) (prefix string, match *regexp.Regexp) {
	var b strings.Builder
	b.WriteString(`(?s)\A`)
	literal := true
	add := func(c rune) {
		b.WriteString(regexp.QuoteMeta(string(c)))
		if literal {
			prefix += string(c)
		}
	}
	for runes := []rune(pattern); len(runes) > 0; {
		c := runes[0]
		runes = runes[1:]
		switch {
		case c == '*':
			literal = false
			b.WriteString(`.*`)
		case c == '?':
			literal = false
			b.WriteString(`.`)
		case c == '[':
			literal = false
			var class string
			class, runes = characterClass(runes)
			b.WriteString(class)
		case c == '\\' && len(runes) > 0:
			add(runes[0])
			runes = runes[1:]
		default:
			add(c)
		}
	}
	b.WriteString(`\z`)
	compiled, err := regexp.Compile(b.String())
	if err != nil { // too large
		compiled = regexp.MustCompile(`\A\z.`)
	}
	return prefix, compiled
}

// characterClass translates what follows a '[' in a pattern, and returns the rest.
func characterClass(runes []rune) (class string, rest []rune) {
	var b strings.Builder
	b.WriteString("[")
	if len(runes) > 0 && runes[0] == '^' {
		b.WriteString("^")
		runes = runes[1:]
	}
	empty := true
	for len(runes) > 0 && runes[0] != ']' {
		from := runes[0]
		if runes = runes[1:]; from == '\\' && len(runes) > 0 {
			from, runes = runes[0], runes[1:]
		}
		to := from
		if len(runes) > 1 && runes[0] == '-' {
			to, runes = runes[1], runes[2:]
		}
		b.WriteString(`\x{` + strconv.FormatInt(int64(min(from, to)), 16) + `}-\x{` + strconv.FormatInt(int64(max(from, to)), 16) + `}`)
		empty = false
	}
	if len(runes) > 0 {
		runes = runes[1:]
	}
	if empty {
		return `[^\x{0}-\x{10FFFF}]`, runes
	}
	return b.String() + "]", runes
}

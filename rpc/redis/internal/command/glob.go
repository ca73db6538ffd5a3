package command

import (
	"bytes"
	"math"

	"github.com/pairdb/coordinator/coord"
)

// Glob is a compiled Redis glob pattern, which matches bytes. Each element matches either one byte of a
// key, or stands for consecutive stars.
type Glob []element

// element is a set of bytes, or a star.
type element struct {
	bytes [4]uint64
	star  bool
}

func (e *element) add(from, to byte) {
	for word := from / 64; word <= to/64; word++ {
		first := max(from, word*64) % 64
		last := min(to, word*64+63) % 64
		e.bytes[word] |= ^uint64(0) << first & (^uint64(0) >> (63 - last))
	}
}

func (e *element) has(c byte) bool { return e.bytes[c/64]>>(c%64)&1 != 0 }

// CompileGlob translates a pattern in linear time. All keys that match begin with the prefix.
// Possible is false if the pattern needs more bytes than a key can have.
func CompileGlob(pattern []byte) (g Glob, prefix []byte, possible bool) {
	for needed := 0; len(pattern) > 0; {
		c := pattern[0]
		e := element{}
		pattern = pattern[1:]
		switch c {
		case '*':
			if len(g) == 0 || !g[len(g)-1].star {
				g = append(g, element{star: true})
			}
			continue
		case '?':
			e.add(0, 0xff)
		case '[':
			e, pattern = compileClass(pattern)
		default:
			if c == '\\' && len(pattern) > 0 {
				c = pattern[0]
				pattern = pattern[1:]
			}
			e.add(c, c)
			if len(prefix) == len(g) {
				prefix = append(prefix, c)
			}
		}
		needed++
		if needed > coord.MaxKeyBytes {
			return nil, nil, false
		}
		g = append(g, e)
	}
	return g, prefix, true
}

// compileClass translates what follows a '[' in a pattern, and returns the rest.
func compileClass(pattern []byte) (e element, rest []byte) {
	pattern, negated := bytes.CutPrefix(pattern, []byte("^"))
	for len(pattern) > 0 && pattern[0] != ']' {
		from := pattern[0]
		to := pattern[0]
		size := 1
		switch {
		case from == '\\' && len(pattern) > 1:
			from = pattern[1]
			to = pattern[1]
			size = 2
		case len(pattern) > 2 && pattern[1] == '-':
			to = pattern[2]
			size = 3
		}
		e.add(min(from, to), max(from, to))
		pattern = pattern[size:]
	}
	if negated {
		for i := range e.bytes {
			e.bytes[i] = ^e.bytes[i]
		}
	}
	return e, pattern[min(1, len(pattern)):]
}

// Matches reports whether the whole key matches. A mismatch backtracks only to the last
// star, so the time is at most quadratic in the length of the key (Cox, "Glob Matching Can Be
// Simple And Fast Too", 2017).
func (g Glob) Matches(key string) bool {
	return g.MatchesWithin(key, new(math.MaxInt))
}

// MatchesWithin is like Matches, for text that may be longer than a key. Each comparison decrements *steps,
// and the match fails when *steps becomes negative.
func (g Glob) MatchesWithin(key string, steps *int) bool {
	star := -1
	resume := 0
	for e, k := 0, 0; e < len(g) || k < len(key); {
		*steps--
		switch {
		case *steps < 0:
			return false
		case e < len(g) && g[e].star:
			star = e
			resume = k + 1
			e++
		case e < len(g) && k < len(key) && g[e].has(key[k]):
			e = e + 1
			k = k + 1
		case star >= 0 && resume <= len(key):
			e = star
			k = resume
		default:
			return false
		}
	}
	return true
}

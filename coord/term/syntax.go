package term

import (
	"encoding/binary"
	"math/bits"
	"strings"
)

// Every scan and every index reads whole documents to find a few fields. This file checks the syntax of JSON (RFC 8259)
// and builds nothing, which costs much less than the tokens of package jsontext.
//
// It accepts exactly what lenientDecoder does, and so also repeated names and invalid UTF-8. Otherwise half a surrogate
// pair in any field would hide a whole document from all queries.
//
// Each function gets the offset at which something should begin, and returns the offset behind it, or malformed. It may
// be given that too, so a caller checks only in the end.

const (
	malformed = -1
	// maxNesting is how deeply arrays and objects may be nested.
	maxNesting = 10_000
)

// peek returns the byte at an offset, or 0 if there is none. JSON allows a 0 nowhere.
func peek(text []byte, at int) byte {
	if uint(at) < uint(len(text)) {
		return text[at]
	}
	return 0
}

func skipSpace(text []byte, at int) int {
	for isSpace(peek(text, at)) {
		at++
	}
	return at
}

func isSpace(b byte) bool { return b <= ' ' && (b == ' ' || b == '\n' || b == '\t' || b == '\r') }

// skipValue skips a value that lies within a number of arrays and objects.
func skipValue(text []byte, at, depth int) int {
	switch peek(text, at) {
	case '"':
		return skipString(text, at)
	case '{':
		return skipComposite(text, at, depth, '}')
	case '[':
		return skipComposite(text, at, depth, ']')
	case 't':
		return skipWord(text, at, "true")
	case 'f':
		return skipWord(text, at, "false")
	case 'n':
		return skipWord(text, at, "null")
	}
	return skipNumber(text, at)
}

// skipComposite skips an array or an object.
func skipComposite(text []byte, at, depth int, closing byte) int {
	if depth >= maxNesting {
		return malformed
	}
	at, more := enter(text, at, closing)
	for more {
		if closing == '}' {
			_, at = skipName(text, at)
		}
		at = skipValue(text, at, depth+1)
		at, more = proceed(text, at, closing)
	}
	return at
}

// enter skips the beginning of an array or an object. Unless more is set, it is empty, and next lies behind it.
func enter(text []byte, at int, closing byte) (next int, more bool) {
	at = skipSpace(text, at+1)
	if peek(text, at) == closing {
		return at + 1, false
	}
	return at, true
}

// proceed is like enter, for what follows an element or a member.
func proceed(text []byte, at int, closing byte) (next int, more bool) {
	at = skipSpace(text, at)
	switch peek(text, at) {
	case ',':
		return skipSpace(text, at+1), true
	case closing:
		return at + 1, false
	}
	return malformed, false
}

// skipName skips all that precedes the value of a member, and also returns the name in its quotes.
func skipName(text []byte, at int) (quoted []byte, next int) {
	if peek(text, at) != '"' {
		return nil, malformed
	}
	end := skipString(text, at)
	colon := skipSpace(text, end)
	if peek(text, colon) != ':' {
		return nil, malformed
	}
	return text[at:end], skipSpace(text, colon+1)
}

// skipString skips a string whose opening quote the caller has seen.
func skipString(text []byte, at int) int {
	for at++; ; at = skipEscape(text, at) {
		at = skipLiterals(text, at)
		if b := peek(text, at); b == '"' {
			return at + 1
		} else if b != '\\' {
			return malformed
		}
	}
}

// skipLiterals skips the bytes that stand for themselves in a string, eight at a time.
func skipLiterals(text []byte, at int) int {
	const ones = 0x0101010101010101
	// below sets the high bit of a word's first byte below n, and of no byte before it (Warren, "Hacker's Delight",
	// 2012, section 6-1).
	below := func(word, n uint64) uint64 { return (word - n*ones) &^ word & (0x80 * ones) }

	for ; at != malformed && at+8 <= len(text); at += 8 {
		word := binary.LittleEndian.Uint64(text[at:])
		if others := below(word, ' ') | below(word^('"'*ones), 1) | below(word^('\\'*ones), 1); others != 0 {
			return at + bits.TrailingZeros64(others)/8
		}
	}
	for b := peek(text, at); b >= ' ' && b != '"' && b != '\\'; b = peek(text, at) {
		at++
	}
	return at
}

// skipEscape skips an escape sequence whose backslash the caller has seen.
func skipEscape(text []byte, at int) int {
	letter := peek(text, at+1)
	if strings.IndexByte(`"\/bfnrt`, letter) >= 0 {
		return at + len(`\n`)
	}
	if letter != 'u' {
		return malformed
	}
	for i := len(`\u`); i < len(`\u00e9`); i++ {
		if strings.IndexByte(digits+"abcdefABCDEF", peek(text, at+i)) < 0 {
			return malformed
		}
	}
	return at + len(`\u00e9`)
}

func skipWord(text []byte, at int, word string) int {
	end := at + len(word)
	if end > len(text) || string(text[at:end]) != word {
		return malformed
	}
	return end
}

func skipNumber(text []byte, at int) int {
	if peek(text, at) == '-' {
		at++
	}
	if peek(text, at) == '0' {
		at++
	} else {
		at = skipDigits(text, at)
	}

	if peek(text, at) == '.' {
		at = skipDigits(text, at+1)
	}
	if b := peek(text, at); b != 'e' && b != 'E' {
		return at
	}
	at++
	if sign := peek(text, at); sign == '+' || sign == '-' {
		at++
	}
	return skipDigits(text, at)
}

// skipDigits skips at least one digit.
func skipDigits(text []byte, at int) int {
	end := at
	for peek(text, end)-'0' < 10 {
		end++
	}
	if end == at {
		return malformed
	}
	return end
}

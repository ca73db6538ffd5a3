// Package keypart encodes the parts of a key, for the Go client and for the keys that a query includes.
//
// The format is in users' data, and must never change. ops/docs/api.md defines it.
//
// The command "go test ./rpc/client" tests this package.
package keypart

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

var escapeInText = regexp.MustCompile(`~[0-7][0-9A-F]`)

const (
	emptyText  = "~"
	timeLayout = "@2006-01-02T15:04:05.000Z"
)

// Text returns the segment for a text. Its error completes the sentence "The part is".
func Text(text string) (string, error) {
	if !utf8.ValidString(text) {
		return "", fmt.Errorf("%.80q, want valid UTF-8", text)
	}
	if text == "" {
		return emptyText, nil
	}

	segment := make([]byte, 0, len(text))
	for i := range len(text) {
		if isReserved(text, i) {
			segment = fmt.Appendf(segment, "~%02X", text[i])
		} else {
			segment = append(segment, text[i])
		}
	}
	return string(segment), nil
}

// isReserved reports whether a byte would be invalid, end the part, or look like a tag, an escape, an integer or a
// time.
func isReserved(text string, i int) bool {
	switch text[i] {
	case '/', '{', '}', '~', 0x7f:
		return true
	case '=', '@':
		return i == 0
	case '.': // A URL would lose these segments.
		return i == 0 && (text == "." || text == "..")
	}
	return text[i] < ' '
}

// Integer puts a letter for the number of digits first, so that 9 sorts before 10.
// For negative numbers, both the letters and the digits run backwards.
func Integer(n int64) string {
	digits, negative := strings.CutPrefix(strconv.FormatInt(n, 10), "-")
	if negative {
		return fmt.Sprintf("=-%c%s", 'z'-len(digits)+1, ninesComplement(digits))
	}
	return fmt.Sprintf("=%c%s", 'a'+len(digits)-1, digits)
}

func ninesComplement(digits string) string {
	return strings.Map(func(digit rune) rune { return '9' - digit + '0' }, digits)
}

// Time returns the segment for a time in UTC. Its error is like that of Text.
func Time(t time.Time) (string, error) {
	if t.Year() < 1 || t.Year() > 9999 {
		return "", fmt.Errorf("%v, want a year from 1 to 9999", t)
	}
	if t.Nanosecond()%int(time.Millisecond) != 0 {
		return "", fmt.Errorf("%v, want whole milliseconds, as from Truncate(time.Millisecond)", t)
	}
	return t.Format(timeLayout), nil
}

// Decode inverts Text, Integer and Time. A malformed segment needs no error, because no part is encoded as that
// segment.
func Decode(segment string) any {
	switch {
	case strings.HasPrefix(segment, "@"):
		t, _ := time.Parse(timeLayout, segment)
		return t
	case strings.HasPrefix(segment, "=-") && len(segment) > 3:
		n, _ := strconv.ParseInt("-"+ninesComplement(segment[3:]), 10, 64)
		return n
	case strings.HasPrefix(segment, "=") && len(segment) > 2:
		n, _ := strconv.ParseInt(segment[2:], 10, 64)
		return n
	}
	return DecodeText(segment)
}

// DecodeText inverts Text.
func DecodeText(segment string) string {
	if segment == emptyText {
		return ""
	}
	return escapeInText.ReplaceAllStringFunc(segment, func(escape string) string {
		code, _ := strconv.ParseUint(escape[1:], 16, 8)
		return string(rune(code))
	})
}

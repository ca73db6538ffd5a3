package resp

import (
	"bufio"
	"strconv"
	"strings"
)

// Reply is the reply to a command. The zero Reply is Null.
type Reply struct {
	kind  replyKind
	text  string // of a status or an error
	data  []byte // of a bulk string
	n     int64
	items []Reply
}

type replyKind uint8

const (
	replyNull replyKind = iota
	replyNullArray
	replyStatus
	replyError
	replyInteger
	replyBulk
	replyText
	replyArray
	replyMap
)

// Null returns the reply for a missing value.
func Null() Reply { return Reply{} }

// NullArray returns the reply for a missing array. Only RESP2 distinguishes it from Null.
func NullArray() Reply { return Reply{kind: replyNullArray} }

// OK returns the status "OK".
func OK() Reply { return Status("OK") }

// Status returns a simple string. The text must not contain a line break.
func Status(text string) Reply { return Reply{kind: replyStatus, text: text} }

// Error returns an error, whose first word is its code. Line breaks are sent as spaces.
func Error(text string) Reply { return Reply{kind: replyError, text: text} }

// Integer returns an integer.
func Integer(n int64) Reply { return Reply{kind: replyInteger, n: n} }

// Boolean returns the integer 1 or 0.
func Boolean(condition bool) Reply {
	if condition {
		return Integer(1)
	}
	return Integer(0)
}

// Bulk returns a bulk string. It does not copy data.
func Bulk(data []byte) Reply { return Reply{kind: replyBulk, data: data} }

// String returns a bulk string.
func String(s string) Reply { return Bulk([]byte(s)) }

// Verbatim returns text for people. RESP2 sends it as a bulk string.
func Verbatim(data []byte) Reply { return Reply{kind: replyText, data: data} }

// Array returns an array. It does not copy items.
func Array(items ...Reply) Reply { return Reply{kind: replyArray, items: items} }

// Elements returns the items of an array, and nil for other replies.
func (r Reply) Elements() []Reply { return r.items }

// Map returns a map of alternating keys and values. RESP2 sends it as an array.
func Map(items ...Reply) Reply { return Reply{kind: replyMap, items: items} }

// IsError reports whether the reply is an error.
func (r *Reply) IsError() bool { return r.kind == replyError }

// IsStatus reports whether the reply is a simple string.
func (r *Reply) IsStatus() bool { return r.kind == replyStatus }

// Int returns the value of an integer, and 0 for other replies.
func (r *Reply) Int() int64 { return r.n }

// itemBytes is about what a Reply occupies.
const itemBytes = 80

// Size returns about how many bytes of memory the reply refers to.
func (r *Reply) Size() int {
	size := len(r.text) + len(r.data)
	for i := range r.items {
		size += itemBytes + r.items[i].Size()
	}
	return size
}

// Encode writes the reply in RESP2 or RESP3. Flush of the writer reports errors.
func (r *Reply) Encode(w *bufio.Writer, resp3 bool) {
	b := w.AvailableBuffer()
	header := func(mark byte, n int64) {
		b = append(strconv.AppendInt(append(b, mark), n, 10), "\r\n"...)
	}
	switch r.kind {
	case replyNull, replyNullArray:
		switch {
		case resp3:
			b = append(b, "_\r\n"...)
		case r.kind == replyNull:
			b = append(b, "$-1\r\n"...)
		default:
			b = append(b, "*-1\r\n"...)
		}
	case replyStatus:
		b = append(append(append(b, '+'), r.text...), "\r\n"...)
	case replyError:
		b = append(append(append(b, '-'), oneLine.Replace(r.text)...), "\r\n"...)
	case replyInteger:
		header(':', r.n)
	case replyBulk, replyText:
		if r.kind == replyText && resp3 {
			header('=', int64(len(r.data)+4))
			b = append(b, "txt:"...)
		} else {
			header('$', int64(len(r.data)))
		}
		_, _ = w.Write(b)
		_, _ = w.Write(r.data)
		b = append(w.AvailableBuffer(), "\r\n"...)
	case replyArray:
		header('*', int64(len(r.items)))
	case replyMap:
		if resp3 {
			header('%', int64(len(r.items)/2))
		} else {
			header('*', int64(len(r.items)))
		}
	}
	_, _ = w.Write(b)
	for i := range r.items {
		r.items[i].Encode(w, resp3)
	}
}

var oneLine = strings.NewReplacer("\r", " ", "\n", " ")

// Printable shortens and sanitizes the name of an unknown command or option for an error reply.
// Do not pass it other arguments, because they may be passwords.
func Printable(name []byte) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f {
			return '?'
		}
		return r
	}, strings.ToValidUTF8(string(name[:min(len(name), 64)]), "?"))
}

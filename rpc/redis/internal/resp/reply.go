package resp

import (
	"bufio"
	"cmp"
	"strconv"
	"strings"
)

// Reply is the reply to a command. The zero Reply is Null.
type Reply struct {
	kind  Kind
	cause Cause
	text  string // text is the content of a status or an error.
	// data is the content of a bulk string, a verbatim string, a double or a big number,
	// or the name of a missing command.
	data  []byte
	n     int64
	items []Reply
}

// Kind is the type of a reply in RESP3.
type Kind uint8

// Each kind has a function of the same name that makes such a reply.
const (
	KindNull Kind = iota
	KindNullArray
	KindStatus
	KindError
	KindInteger
	KindBulk
	KindVerbatim
	KindDouble
	KindTruth
	KindBigNumber
	KindArray
	KindMap
	KindSet
	KindPairs
)

// Null returns the reply for a missing value.
func Null() Reply { return Reply{} }

// NullArray returns the reply for a missing array. Only RESP2 distinguishes NullArray from Null.
func NullArray() Reply { return Reply{kind: KindNullArray} }

// OK returns the status "OK".
func OK() Reply { return Status("OK") }

// Status returns a simple string. The text must not contain a line break.
func Status(text string) Reply { return Reply{kind: KindStatus, text: text} }

// Error returns an error reply that Redis would also give; other errors use Refusal. The first word of text is the
// error code. Line breaks are sent as spaces.
func Error(text string) Reply { return Reply{kind: KindError, text: text} }

// Integer returns an integer.
func Integer[N int | int64](n N) Reply { return Reply{kind: KindInteger, n: int64(n)} }

// Boolean returns the integer 1 or 0.
func Boolean(condition bool) Reply {
	if condition {
		return Integer(1)
	}
	return Integer(0)
}

// Truth returns a boolean of RESP3. RESP2 sends the integer 1 or 0.
func Truth(condition bool) Reply { return Reply{kind: KindTruth, n: Boolean(condition).n} }

// BigNumber returns an integer of any size. The digits must not contain a line break. RESP2 sends a bulk string.
func BigNumber(digits string) Reply { return Reply{kind: KindBigNumber, data: []byte(digits)} }

// Bulk returns a bulk string, without copying data.
func Bulk(data []byte) Reply { return Reply{kind: KindBulk, data: data} }

// String returns a bulk string.
func String(s string) Reply { return Bulk([]byte(s)) }

// Verbatim returns text for people. RESP2 sends a bulk string.
func Verbatim(data []byte) Reply { return Reply{kind: KindVerbatim, data: data} }

// Array returns an array, without copying items.
func Array(items ...Reply) Reply { return Reply{kind: KindArray, items: items} }

// Elements returns the items of an array, a map, a set or pairs, and nil for other replies.
func (r Reply) Elements() []Reply { return r.items }

// Map returns a map of alternating keys and values. RESP2 sends an array.
func Map(items ...Reply) Reply { return Reply{kind: KindMap, items: items} }

// Set returns a set. RESP2 sends an array.
func Set(items ...Reply) Reply { return Reply{kind: KindSet, items: items} }

// Pairs returns an array of pairs, each made of two consecutive items. RESP2 sends one flat array.
func Pairs(items ...Reply) Reply { return Reply{kind: KindPairs, items: items} }

// Double returns a floating-point number. RESP2 sends a bulk string.
func Double(f float64) Reply { return Reply{kind: KindDouble, data: AppendDouble(nil, f)} }

// Decimal is like Double for a number that is already formatted. The text is not copied.
func Decimal(text []byte) Reply { return Reply{kind: KindDouble, data: text} }

// Kind returns the type of the reply.
func (r *Reply) Kind() Kind { return r.kind }

// Text returns the content of a status, an error, a string or a double.
func (r *Reply) Text() string { return cmp.Or(r.text, string(r.data)) }

// IsError reports whether the reply is an error.
func (r *Reply) IsError() bool { return r.kind == KindError }

// Int returns the value of an integer, and 0 for other replies.
func (r *Reply) Int() int64 { return r.n }

// ItemBytes is about what a Reply occupies in an array, without the content.
const ItemBytes = 80

// Size returns about how many bytes of memory the reply refers to.
func (r *Reply) Size() int {
	size := len(r.text) + len(r.data)
	for i := range r.items {
		size += ItemBytes + r.items[i].Size()
	}
	return size
}

// Encode writes the reply in RESP2 or RESP3. Flush of the writer reports errors.
func (r *Reply) Encode(w *bufio.Writer, resp3 bool) {
	b := w.AvailableBuffer()
	header := func(typeByte byte, n int64) {
		b = append(strconv.AppendInt(append(b, typeByte), n, 10), "\r\n"...)
	}
	switch kind := r.kind; {
	case resp3 && (kind == KindNull || kind == KindNullArray):
		b = append(b, "_\r\n"...)
	case kind == KindNull:
		b = append(b, "$-1\r\n"...)
	case kind == KindNullArray:
		b = append(b, "*-1\r\n"...)
	case kind == KindStatus:
		b = append(append(append(b, '+'), r.text...), "\r\n"...)
	case kind == KindError:
		b = append(append(append(b, '-'), oneLine.Replace(r.text)...), "\r\n"...)
	case resp3 && kind == KindTruth:
		b = append(b, '#', "ft"[r.n], '\r', '\n')
	case kind == KindInteger, kind == KindTruth:
		header(':', r.n)
	case resp3 && kind == KindBigNumber:
		b = append(append(append(b, '('), r.data...), "\r\n"...)
	case resp3 && kind == KindDouble:
		b = append(append(append(b, ','), r.data...), "\r\n"...)
	case kind == KindBulk, kind == KindVerbatim, kind == KindDouble, kind == KindBigNumber:
		if resp3 && kind == KindVerbatim {
			header('=', int64(len(r.data)+4))
			b = append(b, "txt:"...)
		} else {
			header('$', int64(len(r.data)))
		}
		_, _ = w.Write(b)
		_, _ = w.Write(r.data)
		b = append(w.AvailableBuffer(), "\r\n"...)
	case !resp3 || kind == KindArray:
		header('*', int64(len(r.items)))
	case kind == KindSet:
		header('~', int64(len(r.items)))
	case kind == KindMap:
		header('%', int64(len(r.items)/2))
	default:
		header('*', int64(len(r.items)/2))
	}
	_, _ = w.Write(b)
	for i := range r.items {
		if r.kind == KindPairs && resp3 && i%2 == 0 {
			_, _ = w.WriteString("*2\r\n")
		}
		r.items[i].Encode(w, resp3)
	}
}

var oneLine = strings.NewReplacer("\r", " ", "\n", " ")

// Printable shortens and sanitizes the name of an unknown command or option for an error reply.
// Do not pass other arguments, which may be passwords.
func Printable(name []byte) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f {
			return '?'
		}
		return r
	}, strings.ToValidUTF8(string(name[:min(len(name), 64)]), "?"))
}

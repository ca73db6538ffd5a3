// Package term gives JSON values an order, and applies the conditions of queries to them.
//
// A term is an order-preserving encoding of a field's value, as in FoundationDB's tuple layer: terms compare by their
// bytes. No term is a prefix of another, so the terms of several fields can be joined. The order is null, false, true,
// numbers, text, and then anything else. A missing field is null.
//
// The invariant: storage nodes, coordinators and scans get all their terms from this package, so an index never changes
// which keys match. Terms are stored, so any change of them needs a new coord.TermFormat.
//
// A comparison always has a result, but not always the one that was meant. Such a field is a Misfit (misfit.go).
//
// The command "make test PART=query" tests this package.
package term

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json/jsontext"
	"strconv"
	"unicode/utf8"

	"github.com/pairdb/coordinator/coord"
)

// A term begins with its type. None begins with 0, which storage nodes use for opaque keys, and for Mark.
const (
	typeNull = 1 + iota
	typeBoolean
	typeNumber
	typeText
	typeOther // All objects, arrays and outsized numbers have the same term.
)

// All returns an interval that has every term, and whatever is appended to one.
func All() coord.Interval {
	return coord.Interval{Low: string(rune(typeNull)), High: string(rune(typeOther + 1))}
}

// comparison is how the values of one field are compared.
type comparison struct {
	format coord.TermFormat
	folds  bool
}

// fold returns a text without its case, if the comparison ignores that.
func (how comparison) fold(text []byte) []byte {
	if how.folds {
		return appendFolded(nil, text, how.format)
	}
	return text
}

// appendTerm appends the term of a valid JSON value, or that of a missing field if the value is empty.
func (how comparison) appendTerm(dst []byte, value jsontext.Value) []byte {
	switch value.Kind() {
	case 'f':
		return append(dst, typeBoolean, 0)
	case 't':
		return append(dst, typeBoolean, 1)
	case '0':
		return appendNumber(dst, value)
	case '"':
		text := Unquote(value)
		if how.folds && beginsLike(text, dateShape) {
			text = appendShifted(nil, text, 'a', 'A') // The case of a time's letters must not count either.
		}
		return appendText(dst, how.fold(inUTC(text, how.format)))
	case '{', '[':
		return append(dst, typeOther)
	}
	return append(dst, typeNull)
}

// A number with more significant digits, or a larger exponent in scientific notation, has typeOther.
const (
	MaxDigits   = 100
	MaxExponent = 999
)

// IsOutsized reports whether a valid JSON number is beyond MaxDigits or MaxExponent, and so cannot be compared.
func IsOutsized(number []byte) bool { return appendNumber(make([]byte, 0, 64), number)[0] == typeOther }

// The second byte of a number's term is its sign.
const (
	negative = iota
	zero
	positive
)

// appendNumber appends the exact term of a JSON number:
//
//	type | sign | exponent + MaxExponent (2 bytes) | significant digits | NUL
//
// In a negative number, all bits after the sign are inverted.
func appendNumber(dst, number []byte) []byte {
	mantissa, isNegative := bytes.CutPrefix(number, []byte("-"))
	var exponent int64
	if at := bytes.IndexAny(mantissa, "eE"); at >= 0 {
		// An exponent that is out of range becomes the nearest int32, which no number of digits can make up for.
		exponent, _ = strconv.ParseInt(string(mantissa[at+1:]), 10, 32)
		mantissa = mantissa[:at]
	}

	whole, fraction, _ := bytes.Cut(mantissa, []byte("."))
	digits := append(append(make([]byte, 0, 32), whole...), fraction...)
	digits = bytes.TrimLeft(digits, "0")
	exponent += int64(len(digits) - len(fraction) - 1)
	digits = bytes.TrimRight(digits, "0")
	switch {
	case len(digits) == 0:
		return append(dst, typeNumber, zero)
	case len(digits) > MaxDigits || max(exponent, -exponent) > MaxExponent:
		return append(dst, typeOther)
	}

	dst = append(dst, typeNumber, positive)
	magnitude := len(dst)
	dst = binary.BigEndian.AppendUint16(dst, uint16(exponent+MaxExponent))
	dst = append(append(dst, digits...), 0)
	if isNegative {
		dst[magnitude-1] = negative
		for i := magnitude; i < len(dst); i++ {
			dst[i] = ^dst[i]
		}
	}
	return dst
}

// maxTextBytes is how much of a text decides its order. A hash keeps longer texts apart.
const maxTextBytes = 256

// MaxBytes is the length of the longest term, which is that of a long text of NULs.
const MaxBytes = 1 + 2*maxTextBytes + 2 + sha256.Size

// In the term of a text, one of these bytes follows each NUL.
const (
	endOfText   = 1
	hashFollows = 2
	literalNUL  = 3
)

func appendText(dst, text []byte) []byte {
	if len(text) <= maxTextBytes {
		return append(appendBeginning(dst, text), 0, endOfText)
	}
	hash := sha256.Sum256(text)
	dst = append(appendBeginning(dst, text[:maxTextBytes]), 0, hashFollows)
	return append(dst, hash[:]...)
}

// appendBeginning appends what the terms of all texts with the same beginning share.
func appendBeginning(dst, text []byte) []byte {
	dst = append(dst, typeText)
	for _, b := range text {
		dst = append(dst, b)
		if b == 0 {
			dst = append(dst, literalNUL)
		}
	}
	return dst
}

// Unquote returns the text of a JSON string. The result may share its memory.
func Unquote(quoted []byte) []byte {
	if bytes.IndexByte(quoted, '\\') < 0 && utf8.Valid(quoted) {
		return quoted[1 : len(quoted)-1]
	}
	text, _ := jsontext.AppendUnquote(nil, quoted) // The error only says that U+FFFD stands for something invalid.
	return text
}

// WithPrefix returns the strings of bytes that begin with a prefix. The prefix must have a byte below 0xff, as every
// term does.
func WithPrefix(prefix string) coord.Interval {
	last := len(prefix) - 1
	for prefix[last] == 0xff {
		last--
	}
	return coord.Interval{Low: prefix, High: prefix[:last] + string([]byte{prefix[last] + 1})}
}

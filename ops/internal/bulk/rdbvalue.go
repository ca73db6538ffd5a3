package bulk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// rdbLayout describes the encoding of a value type in an RDB file. Each letter of elements stands for one field:
//
//	t  a text
//	l  a number
//	b  8 bytes
//	d  a number with a decimal point, as text
//	m  what a module has stored
//	a  an array
//	()  a count, followed by that many repetitions of the fields in the parentheses
type rdbLayout struct{ name, elements string }

// rdbLayouts describes the RDB value types that have the same number in Redis and Valkey.
var rdbLayouts = [...]rdbLayout{
	0:  {"string", "t"},
	1:  {"list", "(t)"},
	2:  {"set", "(t)"},
	3:  {"sorted set", "(td)"},
	4:  {"hash", "(tt)"},
	5:  {"sorted set", "(tb)"},
	7:  {"module value", "m"},
	9:  {"hash of Redis 2.4", "t"},
	10: {"list", "t"},
	11: {"set", "t"},
	12: {"sorted set", "t"},
	13: {"hash", "t"},
	14: {"list", "(t)"},
	15: {"stream", "(tt)lll(tll(bbbl)(tb(bb)))"},
	16: {"hash", "t"},
	17: {"sorted set", "t"},
	18: {"list", "(lt)"},
	19: {"stream", "(tt)llllllll(tlll(bbbl)(tb(bb)))"},
	20: {"set", "t"},
	21: {"stream", "(tt)llllllll(tlll(bbbl)(tbb(bb)))"},
}

// layout returns the layout of an RDB type. Redis and Valkey use the same numbers for different new types.
func (f *rdbFile) layout(kind byte) (l rdbLayout, known bool) {
	valkey := strings.HasPrefix(f.name, "VALKEY")
	switch {
	case int(kind) < len(rdbLayouts):
		l = rdbLayouts[kind]
	case valkey && kind == 22:
		l = rdbLayout{expiringFields, "(ttb)"}
	case !valkey && kind == 24:
		l = rdbLayout{expiringFields, "b(ltt)"}
	case !valkey && kind == 25:
		l = rdbLayout{expiringFields, "bt"}
	case !valkey && kind == 26:
		l = rdbLayout{"stream", "(tt)llllllll(tlll(bbbl)(tbb(bb)))ll(t(tll))ll"}
	case !valkey && kind == 27:
		l = rdbLayout{"stream", "(tt)llllllll(tlll(bbbl)(tbb(bb))(bb))ll(t(tll))ll"}
	case !valkey && kind == 28:
		l = rdbLayout{"array", "a"}
	}
	return l, l.name != ""
}

// skipAs skips a value in the RDB file, given the letters that describe the value's fields (see rdbLayout).
func (f *rdbFile) skipAs(elements string) {
	for i := 0; i < len(elements) && f.err == nil; i++ {
		switch elements[i] {
		case 't':
			_, _ = f.text(-1)
		case 'l':
			f.length()
		case 'b':
			f.uint64()
		case 'd':
			f.decimal()
		case 'm':
			f.skipModule()
		case 'a':
			f.skipArray()
		case '(':
			end := i + closing(elements[i:])
			for n := f.length(); n > 0 && f.err == nil; n-- {
				f.skipAs(elements[i+1 : end])
			}
			i = end
		}
	}
}

// closing returns the index of the parenthesis that matches the opening parenthesis at index 0.
func closing(elements string) int {
	depth := 0
	for i, e := range elements {
		switch e {
		case '(':
			depth++
		case ')':
			depth--
		}
		if depth == 0 {
			return i
		}
	}
	return len(elements)
}

// skipModule skips a module's value: the module id, and fields that each begin with a type code.
func (f *rdbFile) skipModule() {
	f.length()
	for f.err == nil {
		switch kind := f.length(); kind {
		case 0:
			return
		case 1, 2:
			f.length()
		case 3:
			f.skip(4)
		case 4:
			f.skip(8)
		case 5:
			f.skipAs("t")
		default:
			f.err = fmt.Errorf("a module has stored an element of kind %d", kind)
		}
	}
}

// skipArray skips a Redis array: an optional cursor, and elements that each begin with an index and a type code.
func (f *rdbFile) skipArray() {
	n := f.length()
	if f.length() != 0 {
		f.length()
	}
	for ; n > 0 && f.err == nil; n-- {
		f.length()
		switch kind := f.length(); kind {
		case 0, 3:
			f.skipAs("t")
		case 1, 2:
			f.skip(8)
		default:
			f.err = fmt.Errorf("an array has an element of kind %d", kind)
		}
	}
}

func (f *rdbFile) skip(n uint64) {
	var b [4096]byte
	for n > 0 && f.err == nil {
		part := b[:min(n, uint64(len(b)))]
		f.read(part)
		n -= uint64(len(part))
	}
}

var (
	errCompressed = errors.New("the compressed value is damaged")
	errTooLong    = errors.New("too long")
)

// text reads an RDB string. A string that is damaged, or longer than the limit in the argument most, is skipped
// with an error, and the file stays readable.
func (f *rdbFile) text(most int) ([]byte, error) {
	n, encoded := f.size()
	if !encoded {
		return f.bytes(n, n, most)
	}
	var b [4]byte
	switch n {
	case 0, 1, 2:
		width := 1 << n
		f.read(b[:width])
		// Shifting left and then right sign-extends the integer of 1, 2 or 4 bytes.
		number := int32(binary.LittleEndian.Uint32(b[:])<<(32-8*width)) >> (32 - 8*width)
		return strconv.AppendInt(nil, int64(number), 10), nil
	case 3:
		packed, size := f.length(), f.length()
		content, err := f.bytes(packed, size, most)
		if err != nil || f.err != nil {
			return nil, err
		}
		return decompress(content, int(size))
	}
	if f.err == nil {
		f.err = fmt.Errorf("a text has the unknown encoding %d", n)
	}
	return nil, nil
}

// bytes reads the n bytes that a string takes in the file. The string is skipped if its uncompressed length (size)
// exceeds the limit (most).
func (f *rdbFile) bytes(n, size uint64, most int) ([]byte, error) {
	if most < 0 || max(n, size) > uint64(most) {
		f.skip(n)
		return nil, fmt.Errorf("%d bytes are %w, the limit is %d", size, errTooLong, most)
	}
	b := make([]byte, n)
	f.read(b)
	return b, nil
}

// decompress unpacks the format of liblzf. A control byte c below 32 is followed by c+1 literal bytes.
// Any other control byte begins a reference to earlier output.
func decompress(packed []byte, size int) ([]byte, error) {
	if size > len(packed)*88 { // LZF expands 3 bytes to at most 264.
		return nil, errCompressed
	}
	out := make([]byte, 0, size)
	for i := 0; i < len(packed); {
		control := int(packed[i])
		i++
		if control < 32 {
			end := i + control + 1
			if end > len(packed) {
				return nil, errCompressed
			}
			out = append(out, packed[i:end]...)
			i = end
			continue
		}
		length := control >> 5
		if length == 7 && i < len(packed) {
			length += int(packed[i])
			i++
		}
		if i >= len(packed) {
			return nil, errCompressed
		}
		from := len(out) - (control&0x1f)<<8 - int(packed[i]) - 1
		i++
		if from < 0 || len(out)+length+2 > size {
			return nil, errCompressed
		}
		for n := range length + 2 { // Copy byte by byte, because source and destination may overlap.
			out = append(out, out[from+n])
		}
	}
	if len(out) != size {
		return nil, errCompressed
	}
	return out, nil
}

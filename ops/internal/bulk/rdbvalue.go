package bulk

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
)

// rdbLayout describes the encoding of a value type in an RDB file. Each letter of elements stands for one field:
//
//	t  a text
//	z  a text that is a ziplist
//	p  a text that is a listpack
//	i  a text that is an intset
//	q  a node of a quicklist: a number, and a text that is one element or a listpack
//	f  a floating-point number of 8 bytes
//	l  a number
//	b  8 bytes
//	d  a number with a decimal point, as text
//	m  what a module has stored
//	a  an array
//	()  a count, followed by that many repetitions of the fields in the parentheses
type rdbLayout struct{ name, elements string }

// rdbLayouts describes the RDB value types of Redis. Valkey shares those up to 21.
var rdbLayouts = map[byte]rdbLayout{
	0:  {"string", "t"},
	1:  {"list", "(t)"},
	2:  {"set", "(t)"},
	3:  {"sorted set", "(td)"},
	4:  {"hash", "(tt)"},
	5:  {"sorted set", "(tf)"},
	7:  {"module value", "m"},
	9:  {"hash of Redis 2.4", "t"},
	10: {"list", "z"},
	11: {"set", "i"},
	12: {"sorted set", "z"},
	13: {"hash", "z"},
	14: {"list", "(z)"},
	15: {"stream", "(tt)lll(tll(bbbl)(tb(bb)))"},
	16: {"hash", "p"},
	17: {"sorted set", "p"},
	18: {"list", "(q)"},
	19: {"stream", "(tt)llllllll(tlll(bbbl)(tb(bb)))"},
	20: {"set", "p"},
	21: {"stream", "(tt)llllllll(tlll(bbbl)(tbb(bb)))"},
	24: {expiringFields, "b(ltt)"},
	25: {expiringFields, "bt"},
	26: {"stream", "(tt)llllllll(tlll(bbbl)(tbb(bb)))ll(t(tll))ll"},
	27: {"stream", "(tt)llllllll(tlll(bbbl)(tbb(bb))(bb))ll(t(tll))ll"},
	28: {"array", "a"},
}

// layout returns the layout of an RDB type, which is zero for an unknown type.
func (f *rdbFile) layout(kind byte) rdbLayout {
	switch {
	case kind <= 21 || !strings.HasPrefix(f.name, "VALKEY"):
		return rdbLayouts[kind]
	case kind == 22:
		return rdbLayout{expiringFields, "(ttb)"}
	}
	return rdbLayout{}
}

// skipAs skips a value in the RDB file, given the letters that describe the value's fields (see rdbLayout).
func (f *rdbFile) skipAs(elements string) { f.readAs(elements, &builder{err: errors.ErrUnsupported}) }

// readAs is like skipAs, but adds the texts and scores to b until b fails.
func (f *rdbFile) readAs(elements string, b *builder) {
	for i := 0; i < len(elements) && f.err == nil; i++ {
		switch elements[i] {
		case 't':
			f.element(b, unpackNothing)
		case 'z':
			f.element(b, unpackZiplist)
		case 'p':
			f.element(b, unpackListpack)
		case 'i':
			f.element(b, unpackIntset)
		case 'q':
			if f.length() == plainNode {
				f.element(b, unpackNothing)
			} else {
				f.element(b, unpackListpack)
			}
		case 'f':
			b.add(strconv.AppendFloat(nil, math.Float64frombits(f.unsigned(8)), 'g', -1, 64))
		case 'l':
			f.length()
		case 'b':
			f.unsigned(8)
		case 'd':
			b.add(f.decimal())
		case 'm':
			f.skipModule()
		case 'a':
			f.skipArray()
		case '(':
			end := i + closing(elements[i:])
			for n := f.length(); n > 0 && f.err == nil; n-- {
				f.readAs(elements[i+1:end], b)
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
	switch n {
	case 0, 1, 2:
		return signed(f.unsigned(1<<n), 8<<n), nil
	case 3:
		packed := f.length()
		size := f.length()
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

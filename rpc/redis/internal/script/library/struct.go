package library

import (
	"math"
	"strings"

	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// structLibrary converts between values and the structs of C on amd64.
func structLibrary() functions {
	return functions{"pack": packStruct, "unpack": unpackStruct, "size": structSize}
}

// layout reads the format of a struct.
type layout struct {
	c         lua.Call
	format    string // format is the unread rest of the format string of struct.pack or struct.unpack.
	bigEndian bool
	alignment int

	option byte // option is the current letter of the format.
	size   int  // size is how many bytes the current format letter stands for, or 0 if none or a varying number.
}

const integerOptions = "bBhHlLTiI"

func newLayout(c lua.Call) *layout {
	format := c.String(1)
	c.Spend(8 + len(format)/lua.BytesPerStep)
	return &layout{c: c, format: lua.BeforeNUL(format), alignment: 1}
}

// next advances to the next letter of the format string.
// A letter that sets byte order or alignment takes effect at once.
func (l *layout) next() bool {
	if l.format == "" {
		return false
	}
	l.c.Spend(4)
	l.option = l.format[0]
	l.format = l.format[1:]
	l.size = 0
	switch l.option {
	case 'b', 'B', 'x':
		l.size = 1
	case 'h', 'H':
		l.size = 2
	case 'f':
		l.size = 4
	case 'l', 'L', 'T', 'd':
		l.size = 8
	case 'c':
		l.size = l.number(1)
	case 'i', 'I':
		const widest = 32
		l.size = l.number(4)
		if l.size > widest {
			l.c.Fail("integral size %d is larger than limit of %d", l.size, widest)
		}
	case '<', '>':
		l.bigEndian = l.option == '>'
	case '!':
		l.alignment = l.number(8)
		if l.alignment == 0 || l.alignment&(l.alignment-1) != 0 {
			l.c.Fail("alignment %d is not a power of 2", l.alignment)
		}
	case ' ', 's':
	default:
		l.c.Check(false, 1, "invalid format option '"+string([]byte{l.option})+"'")
	}
	return true
}

func (l *layout) number(fallback int) (n int) {
	if !isDigit(byteAt(l.format, 0)) {
		return fallback
	}
	for ; isDigit(byteAt(l.format, 0)); l.format = l.format[1:] {
		l.c.Spend(1)
		n = 10*n + int(l.format[0]-'0')
		if n > math.MaxInt32 {
			l.c.Fail("integral size overflow")
		}
	}
	return n
}

// padding returns how many bytes must be skipped at offset to align the struct's current field.
func (l *layout) padding(offset int) int {
	if l.size == 0 || l.option == 'c' {
		return 0
	}
	size := min(l.size, l.alignment)
	return (size - offset&(size-1)) & (size - 1)
}

// shift returns by how many bits the byte at offset within an integer field is shifted, given the byte order.
func (l *layout) shift(offset int) int {
	if l.bigEndian {
		offset = l.size - 1 - offset
	}
	return 8 * offset
}

func (l *layout) put(out *lua.Buffer, bits uint64) {
	for i := range l.size {
		out.AddByte(byte(bits >> l.shift(i)))
	}
}

func (l *layout) get(data string) (bits uint64) {
	for i := range l.size {
		bits |= uint64(data[i]) << l.shift(i)
	}
	return bits
}

func packStruct(c lua.Call) []lua.Value {
	l := newLayout(c)
	out := c.NewBuffer()
	n := 1
	// The extra nil makes an error describe the first missing argument as nil, as in C Lua.
	c.Args = append(c.Args, nil)
	for l.next() {
		for range l.padding(out.Len()) {
			out.AddByte(0)
		}
		if strings.IndexByte(integerOptions+"fdcs", l.option) < 0 {
			l.put(out, 0)
			continue
		}
		n++
		switch l.option {
		case 'f':
			l.put(out, uint64(math.Float32bits(float32(c.Number(n)))))
		case 'd':
			l.put(out, math.Float64bits(c.Number(n)))
		case 's':
			out.Add(c.String(n))
			out.AddByte(0)
		case 'c':
			s := c.String(n)
			c.Check(len(s) >= l.size, n+1, "string too short")
			if l.size > 0 {
				s = s[:l.size]
			}
			out.Add(s)
		default:
			l.put(out, toUnsigned(c.Number(n)))
		}
	}
	return c.Return(out.String())
}

func unpackStruct(c lua.Call) []lua.Value {
	const tooShort, tooMany = "data string too short", "stack overflow (too many results)"
	l := newLayout(c)
	data := c.String(2)
	at := c.LongOr(3, 1) - 1
	found := results{Call: c, tooMany: tooMany}
	c.Check(at != -1, 3, "offset must be 1 or greater")
	for l.next() {
		at += l.padding(at)
		c.Check(at >= 0 && at <= len(data)-l.size, 2, tooShort)
		switch l.option {
		case 'f':
			found.add(float64(math.Float32frombits(uint32(l.get(data[at:])))))
		case 'd':
			found.add(math.Float64frombits(l.get(data[at:])))
		case 'B', 'H', 'L', 'T', 'I':
			found.add(float64(l.get(data[at:])))
		case 'b', 'h', 'l', 'i':
			unused := max(64-8*l.size, 0)
			found.add(float64(int64(l.get(data[at:])) << unused >> unused))
		case 's':
			text := lua.BeforeNUL(data[at:])
			c.Spend(len(text) / lua.BytesPerStep)
			l.size = len(text) + 1
			if at+l.size > len(data) {
				c.Fail("unfinished string in data")
			}
			found.add(text)
		case 'c':
			if l.size == 0 {
				l.size = takeSize(&found)
				c.Check(l.size >= 0 && l.size <= len(data)-at, 2, tooShort)
			}
			found.add(data[at : at+l.size])
		}
		at += l.size
	}
	return append(found.values, float64(at+1))
}

// takeSize removes and returns the value unpacked last, which the format c0 uses as the length of a string.
func takeSize(r *results) int {
	if last := len(r.values) - 1; last >= 0 {
		if size, ok := r.ToNumber(r.values[last]); ok {
			r.values = r.values[:last]
			return int(lua.Truncate(size))
		}
	}
	r.Fail("format 'c0' needs a previous size")
	return 0
}

func structSize(c lua.Call) []lua.Value {
	size := 0
	for l := newLayout(c); l.next(); size += l.padding(size) + l.size {
		c.Check(l.option != 's', 1, "option 's' has no fixed size")
		c.Check(l.option != 'c' || l.size > 0, 1, "option 'c0' has no fixed size")
	}
	return c.Return(float64(size))
}

package library

import (
	"math"

	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// msgpackLibrary is cmsgpack: MessagePack without its binary and extension types.
func msgpackLibrary() fields {
	return functions{
		"pack":         packMessages,
		"unpack":       func(c lua.Call) []lua.Value { return unpackMessages(c, 0, 0) },
		"unpack_one":   func(c lua.Call) []lua.Value { return unpackMessages(c, 1, c.IntOr(2, 0)) },
		"unpack_limit": func(c lua.Call) []lua.Value { return unpackMessages(c, c.Int(2), c.IntOr(3, 0)) },
	}.with(fields{"_NAME": "cmsgpack", "_VERSION": "lua-cmsgpack 0.4.0"})
}

// These are the type bytes of MessagePack. From packUint8 on, adding 1 to a byte gives the type of twice the width.
const (
	packFixMap    = 0x80
	packFixArray  = 0x90
	packFixString = 0xa0
	packNil       = 0xc0
	packFalse     = 0xc2
	packTrue      = 0xc3
	packFloat32   = 0xca
	packFloat64   = 0xcb
	packNegative  = 0xe0

	packUint8   = 0xcc
	packInt8    = 0xd0
	packString8 = 0xd9
	packArray16 = 0xdc
	packMap16   = 0xde
)

// maxPackNesting is the depth from which a table is packed as nil.
const maxPackNesting = 16

type packer struct {
	lua.Call
	out *lua.Buffer
}

func packMessages(c lua.Call) []lua.Value {
	c.Check(len(c.Args) > 0, 0, "MessagePack pack needs input.")
	p := packer{c, c.NewBuffer()}
	for _, v := range c.Args {
		p.value(v, 0)
	}
	return c.Return(p.out.String())
}

func (p *packer) value(v lua.Value, depth int) {
	switch v := v.(type) {
	case bool:
		if v {
			p.out.AddByte(packTrue)
		} else {
			p.out.AddByte(packFalse)
		}
	case float64:
		p.number(v)
	case string:
		p.header(len(v), packFixString, 32, packString8, 1)
		p.out.Add(v)
	case *lua.Table:
		p.table(v, depth)
	default:
		p.out.AddByte(packNil)
	}
}

func (p *packer) fixed(first byte, width int, bits uint64) {
	p.out.AddByte(first)
	for i := width - 1; i >= 0; i-- {
		p.out.AddByte(byte(bits >> (8 * i)))
	}
}

// header writes a MessagePack type byte and a number n >= 0. If n is below limit, n is added to the parameter short,
// in one byte. Otherwise n follows the type byte in the parameter long, or the next type byte that is wide enough.
func (p *packer) header(n int, short byte, limit int, long byte, width int) {
	if n < limit {
		p.out.AddByte(short | byte(n))
		return
	}
	for n>>(8*width) != 0 {
		long = long + 1
		width = 2 * width
	}
	p.fixed(long, width, uint64(n))
}

func (p *packer) number(f float64) {
	switch n := lua.Truncate(f); {
	case float64(n) != f && float64(float32(f)) == f:
		p.fixed(packFloat32, 4, uint64(math.Float32bits(float32(f))))
	case float64(n) != f:
		p.fixed(packFloat64, 8, math.Float64bits(f))
	case n >= 0:
		p.header(int(n), 0, packFixMap, packUint8, 1)
	case n >= -32:
		p.out.AddByte(byte(n))
	default:
		first := byte(packInt8)
		width := 1
		for n>>(8*width-1) != -1 {
			first = first + 1
			width = 2 * width
		}
		p.fixed(first, width, uint64(n))
	}
}

func (p *packer) table(t *lua.Table, depth int) {
	if depth == maxPackNesting {
		p.out.AddByte(packNil)
		return
	}
	count, highest, isList := shape(p.Machine, t)
	if isList && count == highest {
		p.header(count, packFixArray, 16, packArray16, 2)
		for i := range count {
			p.value(p.At(t, i+1), depth+1)
		}
		return
	}
	p.header(count, packFixMap, 16, packMap16, 2)
	for key, v := range p.Pairs(t) {
		p.value(key, depth+1)
		p.value(v, depth+1)
	}
}

// shape returns the number of a table's keys, the highest key, and whether all keys are positive integers.
func shape(m *lua.Machine, t *lua.Table) (count, highest int, isList bool) {
	isList = true
	for key := range m.Pairs(t) {
		f, _ := key.(float64)
		count = count + 1
		isList = isList && f >= 1 && f == math.Floor(f)
		highest = max(highest, int(min(max(f, 0), math.MaxInt32)))
	}
	return count, highest, isList
}

type unpacker struct {
	lua.Call
	data string // data is the input that has not been read yet.
}

// unpackMessages decodes at most limit MessagePack values from Lua argument 1, starting at offset. If limit and offset
// are 0, all values are decoded. Otherwise the values are preceded by the next offset,
// or by -1 at the end of the input.
func unpackMessages(c lua.Call, limit, offset int) []lua.Value {
	const tooMany = "stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)"
	data := c.String(1)
	found := results{Call: c, tooMany: tooMany}
	all := limit == 0 && offset == 0
	if offset < 0 || limit < 0 {
		c.Fail("Invalid request to unpack with offset of %d and limit of %d.", offset, len(data))
	} else if offset > len(data) {
		c.Fail("Start offset %d greater than input length %d.", offset, len(data))
	}
	u := unpacker{c, data[offset:]}
	for u.data != "" && (all || len(found.values) < limit) {
		found.add(u.value())
	}
	switch {
	case all:
		return found.values
	case u.data == "":
		return prepend(c, -1.0, found.values)
	}
	return prepend(c, float64(len(data)-len(u.data)), found.values)
}

func (u *unpacker) take(n uint64) (taken string) {
	if n > uint64(len(u.data)) {
		u.Fail("Missing bytes in input.")
	}
	taken = u.data[:n]
	u.data = u.data[n:]
	return taken
}

func (u *unpacker) bits(width uint64) (bits uint64) {
	for _, b := range []byte(u.take(width)) {
		bits = bits<<8 | uint64(b)
	}
	return bits
}

func (u *unpacker) value() lua.Value {
	u.Spend(3)
	switch first := u.bits(1); {
	case first < packFixMap || first >= packNegative:
		return float64(int8(first))
	case first < packFixArray:
		return u.table(first-packFixMap, true)
	case first < packFixString:
		return u.table(first-packFixArray, false)
	case first < packNil:
		return u.take(first - packFixString)
	case first == packNil:
		return nil
	case first == packFalse || first == packTrue:
		return first == packTrue
	case first == packFloat32:
		return float64(math.Float32frombits(uint32(u.bits(4))))
	case first == packFloat64:
		return math.Float64frombits(u.bits(8))
	case first-packUint8 < 4:
		return float64(u.bits(1 << (first - packUint8)))
	case first-packInt8 < 4:
		width := uint64(1) << (first - packInt8)
		return float64(int64(u.bits(width)) << (64 - 8*width) >> (64 - 8*width))
	case first-packString8 < 3:
		return u.take(u.bits(1 << (first - packString8)))
	case first-packArray16 < 2:
		return u.table(u.bits(2<<(first-packArray16)), false)
	case first-packMap16 < 2:
		return u.table(u.bits(2<<(first-packMap16)), true)
	}
	u.Fail("Bad data format in input.")
	return nil
}

func (u *unpacker) table(count uint64, keyed bool) *lua.Table {
	u.Descend(1)
	t := u.NewTable()
	for i := range count {
		if keyed {
			key := u.value()
			u.Set(t, key, u.value())
		} else {
			u.SetAt(t, int(i)+1, u.value())
		}
	}
	u.Descend(-1)
	return t
}

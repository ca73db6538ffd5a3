package library

import (
	"fmt"
	"math"
	"math/bits"
	"strings"

	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// bitLibrary is Lua BitOp: operations on signed integers of 32 bits.
func bitLibrary() functions {
	unary := func(f func(uint32) uint32) function {
		return func(c lua.Call) []lua.Value { return c.Return(float64(int32(f(word(c, 1))))) }
	}
	shift := func(f func(x uint32, by int) uint32) function {
		return func(c lua.Call) []lua.Value { return c.Return(float64(int32(f(word(c, 1), int(word(c, 2)%32))))) }
	}
	fold := func(f func(a, b uint32) uint32) function {
		return func(c lua.Call) []lua.Value {
			x := word(c, 1)
			for n := len(c.Args); n > 1; n-- {
				x = f(x, word(c, n))
			}
			return c.Return(float64(int32(x)))
		}
	}
	return functions{
		"tobit":   unary(func(x uint32) uint32 { return x }),
		"bnot":    unary(func(x uint32) uint32 { return ^x }),
		"bswap":   unary(bits.ReverseBytes32),
		"band":    fold(func(a, b uint32) uint32 { return a & b }),
		"bor":     fold(func(a, b uint32) uint32 { return a | b }),
		"bxor":    fold(func(a, b uint32) uint32 { return a ^ b }),
		"lshift":  shift(func(x uint32, by int) uint32 { return x << by }),
		"rshift":  shift(func(x uint32, by int) uint32 { return x >> by }),
		"arshift": shift(func(x uint32, by int) uint32 { return uint32(int32(x) >> by) }),
		"rol":     shift(bits.RotateLeft32),
		"ror":     shift(func(x uint32, by int) uint32 { return bits.RotateLeft32(x, -by) }),
		"tohex":   toHex,
	}
}

// word returns the low 32 bits of argument n, rounded.
// Adding 2^52 + 2^51 moves the integer into the mantissa's low bits.
func word(c lua.Call, n int) uint32 { return uint32(math.Float64bits(c.Number(n) + (1<<52 + 1<<51))) }

func toHex(c lua.Call) []lua.Value {
	text := fmt.Sprintf("%08x", word(c, 1))
	digits := 8
	if len(c.Args) > 1 {
		digits = int(int32(word(c, 2)))
	}
	if digits < 0 {
		text = strings.ToUpper(text)
		digits = -digits
	}
	c.Spend(12)
	return c.Return(text[8-min(digits, 8):])
}

package resp

import (
	"bytes"
	"math"
	"strconv"
)

// AppendDouble appends a number as Redis 7.2 and later print a score: an integer up to 2^62 in full, and
// any other number with the fewest digits that parse to the same value. An exponent is not padded.
func AppendDouble(b []byte, f float64) []byte {
	switch {
	case math.IsNaN(f):
		return append(b, "nan"...)
	case math.IsInf(f, 1):
		return append(b, "inf"...)
	case math.IsInf(f, -1):
		return append(b, "-inf"...)
	case f == 0 && math.Signbit(f):
		return append(b, "-0"...)
	case f == math.Trunc(f) && math.Abs(f) <= 1<<62:
		return strconv.AppendInt(b, int64(f), 10)
	}
	var buffer [32]byte
	mantissa, power, _ := bytes.Cut(strconv.AppendFloat(buffer[:0], math.Abs(f), 'e', -1, 64), []byte("e"))
	exponent, _ := strconv.Atoi(string(power))
	// last is the power of ten of the number's last significant digit, such as -2 for 1.25.
	last := exponent - max(len(mantissa)-len("0."), 0)
	if (-7 < last && last < 8) || (last < 0 && -4 < exponent && exponent < 4) {
		return strconv.AppendFloat(b, f, 'f', -1, 64)
	}
	if f < 0 {
		b = append(b, '-')
	}
	b = append(append(b, mantissa...), 'e', power[0])
	return append(b, bytes.TrimLeft(power[1:], "0")...)
}

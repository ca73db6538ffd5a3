package command

import (
	"bytes"
	"errors"
	"math/big"
	"strconv"
	"strings"
)

// LongDouble is a number of the 80-bit format in which Redis on amd64 computes INCRBYFLOAT and
// HINCRBYFLOAT. A LongDouble is immutable, and never NaN. The zero value is 0.
type LongDouble struct{ f big.Float }

const (
	mantissaBits = 64
	// A nonzero number is m × 2^e with 0.5 ≤ |m| < 1 and minExponent ≤ e ≤ maxExponent.
	minExponent, maxExponent = -16444, 16384
	// maxLongDoubleBytes is the size of the longest text that Redis parses.
	maxLongDoubleBytes = 5<<10 - 1
)

// ParseLongDouble parses a number, which may be infinite. The result valid is false for other text, and for a
// number that is too large or too small.
func ParseLongDouble(text []byte) (n LongDouble, valid bool) {
	if len(text) > maxLongDoubleBytes {
		return n, false
	}
	lower := string(bytes.ToLower(text))
	switch lower {
	case "inf", "+inf", "-inf", "infinity", "+infinity", "-infinity":
		n.f.SetInf(lower[0] == '-')
		// A different length reveals a non-ASCII letter that ToLower has turned into i.
		return n, len(lower) == len(text)
	}
	mantissa, scale, valid := splitNumber(lower)
	switch {
	case !valid || strings.Trim(mantissa, "0.") == "":
		return n, valid
	case scale > int64(maxExponent+len(text)) || scale < int64(minExponent-len(text)):
		// The exponent is out of range, and would be costly to apply.
		return n, false
	}
	exact, valid := new(big.Rat).SetString(lower)
	if !valid {
		return n, false
	}
	exponent := n.f.SetPrec(mantissaBits).SetRat(exact).MantExp(nil)
	return n, minExponent <= exponent && exponent <= maxExponent
}

// splitNumber returns the digits and the exponent of a decimal or hexadecimal number in C syntax and lower case.
func splitNumber(text string) (mantissa string, exponent int64, valid bool) {
	if text != "" && (text[0] == '+' || text[0] == '-') {
		text = text[1:]
	}
	digits := "0123456789"
	exponentLetter := "e"
	if rest, hexadecimal := strings.CutPrefix(text, "0x"); hexadecimal {
		text = rest
		digits = digits + "abcdef"
		exponentLetter = "p"
	}
	mantissa, scale, scaled := strings.Cut(text, exponentLetter)
	exponent, err := strconv.ParseInt(scale, 10, 64) // ParseInt clamps an exponent that is out of range.
	if scaled && errors.Is(err, strconv.ErrSyntax) {
		return "", 0, false
	}
	pointless := strings.Replace(mantissa, ".", "", 1)
	return mantissa, exponent, pointless != "" && strings.Trim(pointless, digits) == ""
}

// IsInf reports whether the number is infinite.
func (n LongDouble) IsInf() bool { return n.f.IsInf() }

// Add returns the rounded sum, and whether the sum is finite.
func (n LongDouble) Add(m LongDouble) (sum LongDouble, finite bool) {
	if n.IsInf() || m.IsInf() {
		return sum, false
	}
	sum.f.SetPrec(mantissaBits).Add(&n.f, &m.f)
	return sum, sum.f.MantExp(nil) <= maxExponent
}

// Text returns a finite number with up to 17 decimals and no exponent.
func (n LongDouble) Text() []byte {
	if n.f.MantExp(nil) < -mantissaBits {
		// A tiny number prints as 0. Formatting it would compute thousands of decimals.
		return []byte("0")
	}
	text := bytes.TrimSuffix(bytes.TrimRight(n.f.Append(nil, 'f', 17), "0"), []byte("."))
	if string(text) == "-0" {
		return text[1:]
	}
	return text
}

func (n LongDouble) compare(m LongDouble) int { return n.f.Cmp(&m.f) }

func (n LongDouble) negated() (m LongDouble) {
	m.f.Neg(&n.f)
	return m
}

func largestLongDouble() (n LongDouble) {
	n.f.SetMantExp(new(big.Float).SetUint64(1<<mantissaBits-1), maxExponent-mantissaBits)
	return n
}

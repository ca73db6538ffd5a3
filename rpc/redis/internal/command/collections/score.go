package collections

import (
	"bytes"
	"math"
	"strconv"
	"strings"
)

// parseFloat reads a number as strtod of C does, except NaN. InRange is false if the number was
// rounded to infinity or to 0.
func parseFloat(argument []byte) (f float64, valid, inRange bool) {
	text, exponent := strings.ToLower(string(argument)), "e"
	if strings.Contains(text, "x") {
		if exponent = "p"; !strings.Contains(text, exponent) {
			text += "p0" // Go requires an exponent in a hexadecimal number.
		}
	}
	f, err := strconv.ParseFloat(text, 64)
	if err != nil && !math.IsInf(f, 0) || math.IsNaN(f) || bytes.ContainsFunc(argument, func(r rune) bool { return r == '_' || r > '~' }) {
		return 0, false, false
	}
	digits, _, _ := strings.Cut(text, exponent)
	return f, true, err == nil && (f != 0 || !strings.ContainsAny(digits, "123456789abcdef"))
}

// score returns an argument that is a score, an increment or a weight.
func (c *call) score(i int, rejection string) float64 {
	f, valid, inRange := parseFloat(c.args[i])
	c.require(valid && inRange, rejection)
	return f
}

// scoreLimit parses one end of a score range. Redis is more lenient here than for a score.
func scoreLimit(text []byte) (f float64, valid bool) {
	if text, _, _ = bytes.Cut(text, []byte{0}); len(text) == 0 {
		return 0, true
	}
	f, valid, _ = parseFloat(bytes.TrimLeft(text, " \t\n\v\f\r"))
	return f, valid
}

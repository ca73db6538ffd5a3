// Package decimal adds JSON numbers exactly, for patches and for aggregates.
//
// A sum has the decimal places of the operand that has most. So integers give an integer, and prices keep their cents.
package decimal

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"

	"github.com/cockroachdb/apd/v3"

	"github.com/pairdb/coordinator/coord/term"
)

// maxPlaces limits the length of a number's text, and its decimal places. Every number that has a term fits. But a
// term ignores zeros, which would make a sum long.
const maxPlaces = term.MaxDigits + term.MaxExponent + len("-0.")

// errOutsized completes a sentence about a field.
var errOutsized = fmt.Errorf("is an outsized number, want at most %d digits and an exponent within ±%d",
	term.MaxDigits, term.MaxExponent)

// Number is the exact value of a JSON number. The zero value is 0.
type Number struct{ value apd.Decimal }

// Parse reads a valid JSON number. It fails if queries could not compare the number.
func Parse(text []byte) (*Number, error) {
	n := new(Number)
	if err := n.Read(text); err != nil {
		return nil, err
	}
	return n, nil
}

// Read is Parse into an existing Number.
func (n *Number) Read(text []byte) error {
	// Most numbers are small integers, for which the general way is slow.
	if !bytes.ContainsAny(text, ".eE") {
		if small, err := strconv.ParseInt(string(text), 10, 64); err == nil && small != 0 {
			n.value.SetInt64(small)
			return nil
		}
	}
	if len(text) > maxPlaces || term.IsOutsized(text) {
		return errOutsized
	}
	_, _, err := n.value.SetString(string(text))
	if err != nil || int(max(n.value.Exponent, -n.value.Exponent)) > maxPlaces {
		return errOutsized
	}
	return nil
}

// Int64 returns a valid JSON number as an integer, however it is spelled, unless it has a fraction or is too large.
func Int64(text []byte) (n int64, ok bool) {
	number, err := Parse(text)
	if err != nil {
		return 0, false
	}
	n, err = number.value.Int64()
	return n, err == nil
}

// Add returns the sum of two numbers as JSON. It fails like Parse, so that whatever it returns can be added to again.
func Add(a, b *Number) ([]byte, error) {
	var sum Sum
	sum.Add(a)
	sum.Add(b)
	text := []byte(sum.String())
	_, err := Parse(text)
	return text, err
}

// Sum is the sum of any number of operands, which can be taken out again. The zero value has none.
type Sum struct {
	// total begins at a plain 0, so its exponent is never positive. Otherwise apd 3.2.3 would write zero as 000.
	total  apd.Decimal
	places []placesOf
}

// placesOf counts the operands with some number of decimal places.
type placesOf struct{ places, operands int32 }

// Add adds an operand.
func (s *Sum) Add(n *Number) {
	_, _ = apd.BaseContext.Add(&s.total, &s.total, &n.value) // Only exponents far beyond maxPlaces can fail.
	s.count(n, 1)
}

// Remove takes out an operand, as if it had never been added.
func (s *Sum) Remove(n *Number) {
	_, _ = apd.BaseContext.Sub(&s.total, &s.total, &n.value)
	s.count(n, -1)
}

func (s *Sum) count(n *Number, operands int32) {
	places := -n.value.Exponent
	if places <= 0 {
		return
	}
	at := slices.IndexFunc(s.places, func(p placesOf) bool { return p.places == places })
	if at < 0 {
		at = len(s.places)
		s.places = append(s.places, placesOf{places: places})
	}
	s.places[at].operands += operands
}

// Bytes estimates the memory of the Sum.
func (s *Sum) Bytes() int {
	const emptyBytes, placesBytes = 64, 8
	return emptyBytes + s.total.Coeff.BitLen()/8 + placesBytes*len(s.places)
}

// String returns the sum as a JSON number without an exponent.
func (s *Sum) String() string {
	var places int32
	for _, p := range s.places {
		if p.operands > 0 {
			places = max(places, p.places)
		}
	}

	// An operand that was removed has left zeros at the end.
	text := s.total.Text('f')
	surplus := int(-s.total.Exponent - places)
	if surplus > 0 && places == 0 {
		surplus += len(".")
	}
	return text[:len(text)-surplus]
}

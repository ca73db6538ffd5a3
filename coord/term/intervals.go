package term

import (
	"bytes"
	"cmp"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// This file turns the value of a condition into the terms that pass. Each error ends a sentence about the condition.

func sortIntervals(terms []coord.Interval) {
	slices.SortFunc(terms, func(a, b coord.Interval) int { return cmp.Compare(a.Low, b.Low) })
}

func (how comparison) equalTo(value jsontext.Value) ([]coord.Interval, error) {
	term := how.appendTerm(make([]byte, 0, 64), value)
	switch {
	case term[0] != typeOther:
		return []coord.Interval{WithPrefix(string(term))}, nil
	case value.Kind() == '0':
		return nil, fmt.Errorf("has an outsized number, want at most %d digits and an exponent within ±%d",
			MaxDigits, MaxExponent)
	}
	return nil, errors.New(`compares with an object or array, want a single value, ` +
		`as in ["address.city", "=", "Oslo"], ["tags[]", "=", "go"] or ["status", "in", ["open", "paid"]]`)
}

var errLongBound = fmt.Errorf("has too long a text, want at most %d bytes", maxTextBytes)

// boundedBy returns the terms on one side of a value. They all have its type.
func (how comparison) boundedBy(operator string, value jsontext.Value) ([]coord.Interval, error) {
	equal, err := how.equalTo(value)
	if err != nil {
		return nil, err
	}
	if value.Kind() == '"' {
		if err := how.checkBound(Unquote(value)); err != nil {
			return nil, err
		}
	}

	bound := equal[0]
	terms := WithPrefix(bound.Low[:1])
	switch operator {
	case "<":
		terms.High = bound.Low
	case "<=":
		terms.High = bound.High
	case ">":
		terms.Low = bound.High
	case ">=":
		terms.Low = bound.Low
	}
	return []coord.Interval{terms}, nil
}

// checkBound refuses a text whose term would not divide the others as the user expects.
func (how comparison) checkBound(text []byte) error {
	const want = `want one such as "2026-05-01T12:00:00Z" or "2026-05-01T14:00:00+02:00"`
	_, hasZone := fromZonedSpelling(text, coord.TermFormat2)
	hasZone = hasZone && beginsLike(text, dateShape)
	// Before coord.TermFormat3, the stored times with a space and no zone are text too, and need such a bound.
	hasClock := beginsLike(text, dateShape+"T"+minuteShape) || hasZone ||
		(beginsLike(text, dateShape+" 0") && how.format >= coord.TermFormat3)
	switch {
	case len(how.fold(text)) > maxTextBytes:
		return errLongBound
	case !hasClock || isTime(text, how.format):
		return nil
	case isTime(text, coord.NewestTermFormat):
		return errors.New("has a time in a spelling that the cluster reads only once it has finished its upgrade " +
			"and rebuilt its indexes; " + want)
	}
	// As plain text, it would be compared with the times as if it were in UTC, or come before all of its day.
	return errors.New("has a time that does not exist, or whose zone has no offset; " + want)
}

// part returns the text that a condition looks for.
func (how comparison) part(value jsontext.Value) ([]byte, error) {
	if value.Kind() != '"' {
		return nil, errors.New(`has no text, want one such as "Jo"`)
	}
	return bytes.Clone(how.fold(Unquote(value))), nil
}

// setBeginning gives a condition starts_with its value.
func (how comparison) setBeginning(c *Condition, value jsontext.Value) error {
	text, err := how.part(value)
	if err != nil {
		return err
	}
	if len(text) > maxTextBytes {
		return errLongBound
	}
	texts := WithPrefix(string(appendBeginning(nil, text)))
	c.Terms = []coord.Interval{texts}
	c.isVoid = len(text) == 0

	if how.format < coord.TermFormat3 {
		if itself := string(how.appendTerm(nil, value)); !texts.Contains(itself) {
			c.Terms = append(c.Terms, WithPrefix(itself)) // The term of a whole time is that of UTC.
		}
		sortIntervals(c.Terms)
	} else if times, ok := timesBeginningWith(text); ok {
		// The term of a time does not tell its spelling, so an index can only come close.
		c.Terms[0] = coord.Interval{Low: min(texts.Low, times.Low), High: max(texts.High, times.High)}
		c.readsText = true
		c.part = text
	}
	return nil
}

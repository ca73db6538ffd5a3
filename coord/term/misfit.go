package term

import (
	"bytes"
	"encoding/json/jsontext"
	"fmt"

	"github.com/pairdb/coordinator/coord"
)

// Misfit is a field whose value is not what a request takes it for, such as an array where a condition expects a single
// value. The rules of comparison still give a result, but probably not the one that the request's author has meant.
// So a query only advises, whereas a change and an aggregate fail.
type Misfit struct {
	field string
	cause misfitCause
	names int // names counts the field's names that lead to an array in the way.
}

type misfitCause uint8

const (
	arrayInTheWay misfitCause = iota
	secondArray               // A field has [] already, or belongs to "some", and meets a further array.

	// Only a change minds these causes.
	noArray   // A negation on elements meets a single value.
	otherType // A negation meets a type that none of its operands has.
	noTime    // A bound that is a time lets a text pass that is none.
)

// String says what the field is, and what to write instead. It names no key and no value.
func (m *Misfit) String() string {
	switch m.cause {
	case arrayInTheWay:
		path, _ := parsePath(m.field, nil)
		path.Array = m.names
		problem := "leads through an array"
		if m.names == len(path.Names) {
			problem = "is an array"
		}
		return fmt.Sprintf("the field %q %s; want %s for its elements", m.field, problem, path)
	case secondArray:
		return fmt.Sprintf(`the field %q meets a further array; want "some" for each outer one, `+
			`as in ["orders", "some", [["items[].sku", "=", "a"]]]`, m.field)
	case noArray:
		return fmt.Sprintf("the field %q has no array at its [], so any negation would pass it; "+
			"want an array in that key, or the field without []", m.field)
	case otherType:
		return fmt.Sprintf("the field %q has another type than the values of != or not_in, so it would always pass; "+
			`want a value of its type among those of not_in, as in ["active", "not_in", [true, "true"]]`, m.field)
	}
	return fmt.Sprintf("the field %q has a text that is no time, but its bound is one; "+
		`want a time such as "2026-05-01T12:00:00Z" in that key, or null`, m.field)
}

// In returns the error of a request that has met the misfit in a key. It wraps coord.ErrNotComparable.
func (m *Misfit) In(key string) error {
	return fmt.Errorf("%w: in the key %q, %s", coord.ErrNotComparable, key, m)
}

// inTheWay returns the misfit of a field that has met an array without a [] of its own.
func (m *member) inTheWay() *Misfit {
	if m.isArray || len(m.path) == 0 || (m.inArray && m.arrayAfter == 0) {
		return &Misfit{field: m.field, cause: secondArray}
	}
	if m.inArray {
		return &Misfit{m.field, arrayInTheWay, m.arrayAfter}
	}
	return &Misfit{m.field, arrayInTheWay, len(m.path)}
}

// ArrayIn returns the misfit of the first of some fields that has an array in its way, or nil.
func (d *Document) ArrayIn(fields []string) *Misfit {
	for _, field := range fields {
		m := d.member(field)
		if m.inArray {
			return m.inTheWay()
		}
		if m.isArray && bytes.Count(m.value, []byte("[")) < 2 {
			continue // No element needs to be read again.
		}
		for value, inArray := range d.values(m) {
			if inArray || value.Kind() == '[' {
				return m.inTheWay()
			}
		}
	}
	return nil
}

// typeSet has a bit for each type of term.
type typeSet uint8

func typeOf[Term string | []byte](term Term) typeSet { return 1 << term[0] }

// misfitOf returns why the condition may misjudge one value of a field, or nil. found is the result of finds.
func (c *Condition) misfitOf(d *Document, m *member, value jsontext.Value, inArray, found bool) *Misfit {
	// Whether a field is null can be asked of any value. That is the only way to find a missing array.
	others := c.types &^ (1 << typeNull)
	switch kind := value.Kind(); {
	case (inArray && c.types != 0) || (kind == '[' && others != 0):
		return m.inTheWay()
	case !d.ForChange || others == 0 || IsNull(value):
	case c.IsNegation() && others&typeOf(d.termOf(value, m.folds)) == 0:
		return &Misfit{field: m.field, cause: otherType}
	case c.boundsTime && found && !sortsAmongTimes(Unquote(value), d.Format):
		return &Misfit{field: m.field, cause: noTime}
	}
	return nil
}

// misfitOfArray is misfitOf for a field whose elements the condition tests.
func (c *Condition) misfitOfArray(d *Document, m *member) *Misfit {
	switch {
	case c.Operator != "some" && c.types == 0:
	case m.inArray:
		return &Misfit{field: m.field, cause: secondArray}
	case d.ForChange && c.IsNegation() && m.value.Kind() != '[' && !IsNull(m.value):
		return &Misfit{field: m.field, cause: noArray}
	}
	return nil
}

// truth is the result of a test. With a misfit it is Kleene's "unknown", and holds says what the rules make of it.
// So a misfit matters only if it could change the result of the whole filter, in whatever order the tests run.
type truth struct {
	holds  bool
	misfit *Misfit
}

// is reports whether the truth is known to be a value.
func (t truth) is(value bool) bool { return t.holds == value && t.misfit == nil }

func (t truth) or(u truth) truth {
	switch {
	case t.is(true) || u.is(false):
		return t
	case u.is(true) || t.is(false):
		return u
	}
	return truth{t.holds || u.holds, t.misfit}
}

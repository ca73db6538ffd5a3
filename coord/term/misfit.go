package term

import (
	"bytes"
	"encoding/json/jsontext"
	"fmt"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
)

// Misfit is a field whose value is not what a request takes it for, such as an array where a condition expects a single
// value. The rules of comparison still give a result, but probably not the one that the request's author has meant.
// So a query only advises, whereas a change and an aggregate fail.
type Misfit struct {
	field string
	obstacle
}

// obstacle is the cause of a misfit, and its place.
type obstacle struct {
	cause misfitCause
	names int // names counts the names of a path that lead to the obstacle.
}

type misfitCause uint8

const (
	noCause       misfitCause = iota
	arrayInTheWay             // A field without [] is an array, or leads through one.
	secondArray               // A field has [] already, or belongs to "some", and meets a further array.
	dottedName                // The rest of a path is one name, as in a table whose column is called owner.name.

	// Only a change minds these causes.
	singleValue // A negation expects an array or an object, and meets a single value.
	otherType   // A negation meets a type that none of its operands has.
	noTime      // A condition with a time lets a text pass that is none.
	noTimeBound // A bound that is no time lets one pass.
)

// obstacleOf returns what a value that is no object means for a path that leads through it.
func obstacleOf(value jsontext.Value, names int) obstacle {
	switch value.Kind() {
	case '[':
		return obstacle{arrayInTheWay, names}
	case 'n':
		return obstacle{}
	}
	return obstacle{singleValue, names}
}

// hidesValue reports whether the document has a value that the field was probably meant to name.
func (o obstacle) hidesValue() bool { return o.cause == arrayInTheWay || o.cause == dottedName }

// String says what the field is, and what to write instead. It names no key and no value.
func (m *Misfit) String() string {
	const aTime = `a time such as "2026-05-01T12:00:00Z"`
	var problem string
	switch m.cause {
	case arrayInTheWay:
		problem = m.withBrackets()
	case secondArray:
		problem = `meets a further array; want "some" for each outer one, ` +
			`as in ["orders", "some", [["items[].sku", "=", "a"]]]`
	case dottedName:
		problem = fmt.Sprintf("is missing, but a name has its dots; want %s for that", m.withQuotes())
	case singleValue:
		problem = "leads through a single value, so any negation would pass it; " +
			"want the field without its [] or its last name, or that key excluded"
	case otherType:
		problem = "has another type than the values of != or not_in, so it would always pass; want that key mended, " +
			`or a value of each type, as in ["active", "not_in", [true, "true"]]`
	case noTime:
		problem = "has a text that is no time, but is compared with one; want " + aTime + " in that key, or null"
	default:
		problem = "has a time, but its bound is none; want " + aTime + " as the bound"
	}
	return fmt.Sprintf("the field %q %s", m.field, problem)
}

// withBrackets describes an array in the way.
func (m *Misfit) withBrackets() string {
	path, _ := parsePath(m.field, nil)
	path.Array = m.names
	if m.names == len(path.Names) {
		return fmt.Sprintf("is an array; want %s for its elements", path)
	}
	if strings.Trim(path.Names[m.names].Text, digits) == "" {
		path.Names = slices.Delete(path.Names, m.names, m.names+1) // MongoDB writes the first element as tags.0.
	}
	return fmt.Sprintf("leads through an array; want %s for its elements", path)
}

// withQuotes returns the field with the names from the obstacle on as one.
func (m *Misfit) withQuotes() Path {
	path, _ := parsePath(m.field, nil)
	end := len(path.Names)
	if m.names < path.Array {
		end = path.Array
		path.Array = m.names + 1
	}
	var parts []string
	for _, name := range path.Names[m.names:end] {
		parts = append(parts, name.Text)
	}
	path.Names = slices.Replace(path.Names, m.names, end, Name{Text: strings.Join(parts, ".")})
	return path
}

// In returns the error of a request that has met the misfit in a key. It wraps coord.ErrNotComparable.
func (m *Misfit) In(key string) error {
	return fmt.Errorf("%w: in the key %q, %s", coord.ErrNotComparable, key, m)
}

// misfitAt returns the misfit of a field whose value is an array, or is hidden. For a field with [], that is the value
// in one of the elements.
func (m *member) misfitAt(hiddenBy obstacle) *Misfit {
	switch {
	case hiddenBy.cause == dottedName && m.isArray:
		hiddenBy.names += len(m.path)
	case hiddenBy.cause == dottedName:
	case m.isArray || len(m.path) == 0 || hiddenBy == obstacle{cause: arrayInTheWay}:
		hiddenBy.cause = secondArray
	case !hiddenBy.hidesValue():
		hiddenBy = obstacle{arrayInTheWay, len(m.path)}
	}
	return &Misfit{m.field, hiddenBy}
}

// hiddenArray returns the misfit of a field whose array is hidden, or nil.
func (m *member) hiddenArray() *Misfit {
	switch m.hiddenBy.cause {
	case arrayInTheWay:
		return misfitFor(m, secondArray)
	case dottedName:
		return &Misfit{m.field, m.hiddenBy}
	}
	return nil
}

func misfitFor(m *member, cause misfitCause) *Misfit { return &Misfit{m.field, obstacle{cause: cause}} }

// MisfitIn returns the misfit of the first of some fields that is an array without its [], or is hidden, or else nil.
func (d *Document) MisfitIn(fields []string) *Misfit {
	for _, field := range fields {
		m := d.member(field)
		if m.isArray && m.hiddenBy.hidesValue() {
			return m.hiddenArray()
		}
		if m.isArray && bytes.Count(m.value, []byte("[")) < 2 && !strings.Contains(m.inner, ".") {
			continue // No element needs to be read again.
		}
		for value, hiddenBy := range d.values(m) {
			if hiddenBy.hidesValue() || value.Kind() == '[' {
				return m.misfitAt(hiddenBy)
			}
		}
	}
	return nil
}

// typeSet has a bit for each type of term.
type typeSet uint8

func typeOf[Term string | []byte](term Term) typeSet { return 1 << term[0] }

// misfitOf returns why the condition may misjudge one value of a field, or nil. found is the result of finds.
func (c *Condition) misfitOf(d *Document, m *member, value jsontext.Value, hiddenBy obstacle, found bool) *Misfit {
	// Whether a field is null can be asked of any value. That is the only way to find a missing array.
	others := c.types &^ (1 << typeNull)
	switch {
	case (hiddenBy.hidesValue() && c.types != 0) || (value.Kind() == '[' && others != 0):
		return m.misfitAt(hiddenBy)
	case !d.ForChange || others == 0:
	case c.IsNegation() && hiddenBy.cause == singleValue:
		return misfitFor(m, singleValue)
	case IsNull(value):
	case c.IsNegation() && others&typeOf(d.termOf(value, m.folds)) == 0:
		return misfitFor(m, otherType)
	case value.Kind() == '"' && found != c.IsNegation() && (c.namesTime || c.misplacesTimes):
		return c.misfitOfTime(m, Unquote(value), d.Format)
	}
	return nil
}

// misfitOfTime is misfitOf for a text that passes, if either it or the condition may have a time.
func (c *Condition) misfitOfTime(m *member, text []byte, format coord.TermFormat) *Misfit {
	switch {
	case c.misplacesTimes && isTime(text, format):
		return misfitFor(m, noTimeBound)
	case !c.namesTime:
	// A short number, such as "0", rather stands for "never".
	case c.isBound() && (!beginsLike(text, yearShape) || !sortsAmongTimes(text, format)):
		return misfitFor(m, noTime)
	case c.IsNegation() && beginsLike(text, dateShape) && !isTime(text, coord.NewestTermFormat):
		return misfitFor(m, noTime)
	}
	return nil
}

// misfitOfArray is misfitOf for a field whose elements the condition tests.
func (c *Condition) misfitOfArray(d *Document, m *member) *Misfit {
	isSingle := m.hiddenBy.cause == singleValue || (m.value.Kind() != '[' && !IsNull(m.value))
	switch {
	case c.Operator != "some" && c.types == 0:
		return nil
	case d.ForChange && c.IsNegation() && isSingle:
		return misfitFor(m, singleValue)
	}
	return m.hiddenArray()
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

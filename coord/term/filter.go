package term

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json/jsontext"
	"slices"
	"sort"
	"strconv"

	"github.com/pairdb/coordinator/coord"
)

// Filter is some conditions, all of which must hold. They are sorted by field and operator, and each "or" comes last.
// A Filter is immutable.
type Filter []Condition

// Condition is a test of one field. For the elements of an array, it is enough that one passes, or for a negation that
// none fails.
type Condition struct {
	Field    string // Field is canonical. It is empty in an "or".
	Operator string
	// Terms has the terms that pass, or in a negation those that fail. The intervals also have whatever is appended to
	// those terms. They are sorted, and disjoint. If IsEquality, each interval has only the term Low.
	// The operators contains, ends_with, some and or have none. Unless IsExact, some of the terms fail.
	Terms []coord.Interval

	// readsText is set if only a text as it is stored can decide, and not its term. part is what that text must have,
	// and is folded if the field is.
	readsText bool
	part      []byte

	types     typeSet // types are those of the operands.
	namesTime bool    // namesTime is set if one of the operands is a time.
	// misplacesTimes is set if the operand of <, <=, > or >= is a text that has no place among times.
	misplacesTimes bool

	// nested has the alternatives of an "or", or the one filter of "some", which reads elementFields.
	nested        []Filter
	elementFields []string
	// isVoid is set for not_in with an empty list, and for a search for the empty text.
	isVoid bool
}

// IsEquality reports whether the condition names the values that pass, and an index can look up that many.
func (c *Condition) IsEquality() bool {
	return c.Operator == "=" || (c.Operator == "in" && len(c.Terms) <= coord.MaxAlternatives)
}

// Narrows reports whether an index on the field can serve the condition: Terms has the term of each value that passes.
func (c *Condition) Narrows() bool {
	switch c.Operator {
	case "<", "<=", ">", ">=", "starts_with":
		return true
	}
	return c.IsEquality()
}

func (c *Condition) isBound() bool { return c.Operator[0] == '<' || c.Operator[0] == '>' }

// IsExact reports whether a condition that Narrows passes every term from the first of Terms to the last.
func (c *Condition) IsExact() bool { return len(c.Terms) == 1 && !c.readsText }

// IsNegation reports whether the condition passes what is not in Terms.
func (c *Condition) IsNegation() bool { return c.Operator == "!=" || c.Operator == "not_in" }

// Restricts reports whether the filter, and each list of conditions within it, has a condition that is not void.
// Otherwise an argument that was empty by mistake may have made it match far more than its author meant.
func (f Filter) Restricts() bool {
	restricts := false
	for i := range f {
		for _, nested := range f[i].nested {
			if !nested.Restricts() {
				return false
			}
		}
		restricts = restricts || !f[i].isVoid
	}
	return restricts
}

// Fields returns the fields that Judge needs.
func (f Filter) Fields() []string { return f.appendFields(nil) }

func (f Filter) appendFields(fields []string) []string {
	for i := range f {
		switch c := &f[i]; {
		case c.Operator == "or":
			for _, alternative := range c.nested {
				fields = alternative.appendFields(fields)
			}
		case !slices.Contains(fields, c.Field):
			fields = append(fields, c.Field)
		}
	}
	return fields
}

// AppendCanonical appends bytes that identify the filter, however its conditions were spelled.
// Page tokens contain their hash, so coordinators of different releases must agree on them.
func (f Filter) AppendCanonical(dst []byte) []byte {
	add := func(parts ...string) {
		for _, part := range parts {
			dst = append(binary.AppendUvarint(dst, uint64(len(part))), part...)
		}
	}
	for i := range f {
		c := &f[i]
		add(c.Field, c.Operator)
		for _, terms := range c.Terms {
			add(terms.Low, terms.High)
		}
		if c.readsText {
			add(string(c.part))
		}
		for _, nested := range c.nested {
			add(strconv.Itoa(len(nested)))
			dst = nested.AppendCanonical(dst)
		}
	}
	return dst
}

// Verdict is what a filter makes of a document.
type Verdict struct {
	Unmet  *Condition // Unmet is a condition that the document does not meet, or nil if it matches.
	Misfit *Misfit    // Misfit is nil unless the result depends on one.
}

// isFinal reports whether no further condition can change the verdict.
func (v *Verdict) isFinal() bool { return v.Unmet != nil && v.Misfit == nil }

// add adds the result of a further condition.
func (v *Verdict) add(c *Condition, result truth) {
	switch {
	case v.isFinal():
	case result.is(false):
		*v = Verdict{Unmet: c}
	case !result.holds:
		*v = Verdict{c, result.misfit}
	default:
		v.Misfit = cmp.Or(v.Misfit, result.misfit)
	}
}

// Judge applies the conditions to a document.
func (f Filter) Judge(d *Document) (v Verdict) {
	for len(f) > 0 && !v.isFinal() {
		together := f.sameArray(d)
		if len(together) > 1 {
			together.judgeByElements(d, &v)
		} else {
			v.add(&f[0], f[0].judge(d))
		}
		f = f[len(together):]
	}
	return v
}

func (f Filter) truthIn(d *Document) truth {
	v := f.Judge(d)
	return truth{v.Unmet == nil, v.Misfit}
}

// testBytes is what a test costs at least. A missing field takes no bytes of a value, but its tests take time.
const testBytes = 2

// judge returns whether a document meets the condition.
func (c *Condition) judge(d *Document) (found truth) {
	if c.Operator == "or" {
		for i := 0; i < len(c.nested) && !found.is(true); i++ {
			found = found.or(c.nested[i].truthIn(d))
		}
		return found
	}

	m := d.member(c.Field)
	if !d.reread(max(len(m.value), testBytes)) {
		return truth{}
	}
	if m.isArray || c.Operator == "some" {
		found.misfit = c.misfitOfArray(d, m)
	}
	if c.Operator == "some" {
		for element := range d.elements(m.value) {
			found = found.or(c.nested[0].truthIn(d.readElement(element, c.elementFields)))
			if found.is(true) {
				break
			}
		}
		return found
	}

	for value, hiddenBy := range d.values(m) {
		found = found.or(c.test(d, m, value, hiddenBy))
		if found.is(true) {
			break
		}
	}
	return c.given(found)
}

// given returns whether the condition holds, given whether its tests have found a value.
func (c *Condition) given(found truth) truth {
	return truth{found.holds != c.IsNegation(), found.misfit}
}

// test is finds for one value of a field, with any misfit.
func (c *Condition) test(d *Document, m *member, value jsontext.Value, hiddenBy obstacle) truth {
	found := c.finds(d, value, m.folds)
	return truth{found, c.misfitOf(d, m, value, hiddenBy, found)}
}

// finds reports whether one of a document's values is what the condition asks for, or what a negation excludes.
func (c *Condition) finds(d *Document, value jsontext.Value, folds bool) bool {
	switch {
	case !c.readsText:
		return c.has(d.termOf(value, folds))
	case value.Kind() != '"':
		return false
	case c.Operator == "contains":
		return bytes.Contains(d.textOf(value, folds), c.part)
	case c.Operator == "starts_with":
		return bytes.HasPrefix(d.textOf(value, folds), c.part)
	}
	return bytes.HasSuffix(d.textOf(value, folds), c.part)
}

// has reports whether a term lies in c.Terms.
func (c *Condition) has(term []byte) bool {
	// The intervals are sorted, and do not overlap, so only the first that ends above the term can have it.
	at := sort.Search(len(c.Terms), func(i int) bool { return string(term) < c.Terms[i].High })
	return at < len(c.Terms) && c.Terms[at].Low <= string(term)
}

// operand is the value that a condition has tested last. The next condition often tests the same.
type operand struct {
	value jsontext.Value
	folds bool
	// Each of these is empty until it is needed.
	term, folded []byte
}

func (o *operand) reset(value jsontext.Value, folds bool) {
	*o = operand{value: value, folds: folds, term: o.term[:0], folded: o.folded[:0]}
}

// choose makes a value the operand, unless it is.
func (o *operand) choose(value jsontext.Value, folds bool) {
	isSame := len(value) == len(o.value) && (len(value) == 0 || &value[0] == &o.value[0])
	if !isSame || folds != o.folds {
		o.reset(value, folds)
	}
}

// termOf returns the term of one of the document's values. It is valid until the next call.
func (d *Document) termOf(value jsontext.Value, folds bool) []byte {
	o := &d.operand
	o.choose(value, folds)
	if len(o.term) == 0 {
		o.term = d.appendTermOf(o.term, value, folds)
	}
	return o.term
}

// textOf returns the text of one of the document's strings. It is valid until the next call.
func (d *Document) textOf(value jsontext.Value, folds bool) []byte {
	if !folds {
		return Unquote(value)
	}
	o := &d.operand
	o.choose(value, folds)
	if len(o.folded) == 0 && d.spend(len(value)) {
		o.folded = appendFolded(o.folded, Unquote(value), d.Format)
	}
	return o.folded
}

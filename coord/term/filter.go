package term

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sort"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/pairdb/coordinator/coord"
)

// A filter has at most MaxWhereBytes of text, and conditions on at most maxFilterFields fields.
const (
	MaxWhereBytes   = 64 << 10
	maxFilterFields = 16
)

// Filter is the conditions of a query, all of which must hold. They are sorted by field and operator.
type Filter []Condition

// Condition is a test of one field. For the elements of an array, it is enough that one lies in Terms.
type Condition struct {
	Field    string
	Operator string
	// Terms has the terms that pass, or with "!=" the one that fails. The intervals also have whatever is appended to
	// those terms. They are sorted, and disjoint. If IsEquality, each interval has only the term Low.
	Terms []coord.Interval
}

// IsEquality reports whether the condition names the values that pass.
func (c *Condition) IsEquality() bool { return c.Operator == "=" || c.Operator == "in" }

// IsNegation reports whether the condition passes what is not in Terms.
func (c *Condition) IsNegation() bool { return c.Operator == "!=" }

// Fields returns the fields that Matches needs.
func (f Filter) Fields() (fields []string) {
	for i := range f {
		fields = append(fields, f[i].Field)
	}
	return slices.Compact(fields)
}

// Matches reports whether a document meets all conditions.
func (f Filter) Matches(d *Document) bool {
	for len(f) > 0 {
		together := f.sameArray()
		if len(together) == 1 && !f[0].Holds(d) {
			return false
		}
		if len(together) > 1 && !together.matchesElements(d) {
			return false
		}
		f = f[len(together):]
	}
	return true
}

// Holds reports whether a document meets the condition.
func (c *Condition) Holds(d *Document) bool { return c.finds(d) != c.IsNegation() }

// finds reports whether the document's field has one of c.Terms.
func (c *Condition) finds(d *Document) bool {
	for term := range d.terms(c.Field) {
		if c.has(term) {
			return true
		}
	}
	return false
}

// has reports whether a term lies in c.Terms.
func (c *Condition) has(term []byte) bool {
	// The intervals are sorted, and do not overlap, so only the first that ends above the term can have it.
	at := sort.Search(len(c.Terms), func(i int) bool { return string(term) < c.Terms[i].High })
	return at < len(c.Terms) && c.Terms[at].Low <= string(term)
}

// ParseFilter reads a JSON object that maps each field to a value, or to an object of operators and values:
//
//	{"status": "open", "cents": {">=": 5000, "<": 9000}, "tags[]": {"in": ["go", "sql"]}}
//
// An empty text has no conditions. An error wraps coord.ErrInvalidRequest. It names the field, but never a value.
func ParseFilter(where string) (Filter, error) {
	if where == "" {
		return nil, nil
	}
	if len(where) > MaxWhereBytes {
		return nil, invalid("where has %d bytes, want at most %d", len(where), MaxWhereBytes)
	}
	text := jsontext.Value(where)
	if text.Kind() != '{' || !text.IsValid(jsontext.AllowDuplicateNames(true)) {
		return nil, invalid(`where is no valid JSON object, want one such as {"status": "open", "cents": {">": 5000}}`)
	}

	p := filterParser{Decoder: jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true))}
	for fields := range p.items() {
		if fields == maxFilterFields {
			return nil, invalid("where has more than %d fields, want at most that many", maxFilterFields)
		}
		if err := p.readField(); err != nil {
			return nil, err
		}
	}
	slices.SortFunc(p.filter, func(a, b Condition) int {
		return cmp.Or(cmp.Compare(a.Field, b.Field), cmp.Compare(a.Operator, b.Operator))
	})
	return p.filter, nil
}

// filterParser reads a text whose syntax has been checked, so its decoder cannot fail.
type filterParser struct {
	*jsontext.Decoder
	filter Filter
}

func (p *filterParser) next() jsontext.Value {
	value, _ := p.ReadValue()
	return value
}

// items enters the next object or array, and yields the number of each item, which the caller must read.
func (p *filterParser) items() iter.Seq[int] {
	return func(yield func(int) bool) {
		_, _ = p.ReadToken()
		for i := 0; p.PeekKind() != '}' && p.PeekKind() != ']'; i++ {
			if !yield(i) {
				return
			}
		}
		_, _ = p.ReadToken()
	}
}

// readField reads a field with its conditions.
func (p *filterParser) readField() error {
	field := string(Unquote(p.next()))
	if err := CheckField("where", field); err != nil {
		return err
	}
	if slices.ContainsFunc(p.filter, func(c Condition) bool { return c.Field == field }) {
		return invalid(`where has the field %q twice, want its conditions together, as in {%[1]q: {">": 1, "<": 9}}`,
			field)
	}
	if p.PeekKind() != '{' {
		return p.readCondition(field, "=")
	}

	earlier := len(p.filter)
	for range p.items() {
		operator := string(Unquote(p.next()))
		if slices.ContainsFunc(p.filter[earlier:], func(c Condition) bool { return c.Operator == operator }) {
			return invalid(`where: the field %q has %q twice, want it once, or {"in": [1, 2]}`, field, operator)
		}
		if err := p.readCondition(field, operator); err != nil {
			return err
		}
	}
	if len(p.filter) == earlier {
		return invalid(`where: the field %q has no condition, want a value, or one such as {">": 5}`, field)
	}
	return nil
}

// readCondition reads the value that follows an operator.
func (p *filterParser) readCondition(field, operator string) (err error) {
	c := Condition{Field: field, Operator: operator}
	switch operator {
	case "=", "!=":
		c.Terms, err = equalTo(p.next())
	case "in":
		c.Terms, err = p.readAlternatives()
	case "<", "<=", ">", ">=":
		c.Terms, err = boundedBy(operator, p.next())
	case "starts_with":
		c.Terms, err = startingWith(p.next())
	default:
		err = errors.New(`is unknown, want =, !=, <, <=, >, >=, in or starts_with, or a path such as "address.city"`)
	}
	if err != nil {
		return fmt.Errorf("%w: where: the condition %.32q of the field %q %w",
			coord.ErrInvalidRequest, operator, field, err)
	}
	p.filter = append(p.filter, c)
	return nil
}

func (p *filterParser) readAlternatives() (terms []coord.Interval, err error) {
	if p.PeekKind() != '[' {
		return nil, errors.New(`has no array, want one as in {"in": ["open", "paid"]}`)
	}
	for i := range p.items() {
		if i == coord.MaxAlternatives {
			return nil, fmt.Errorf("has too many values, want at most %d", coord.MaxAlternatives)
		}
		one, err := equalTo(p.next())
		if err != nil {
			return nil, err
		}
		terms = append(terms, one...)
	}
	sortIntervals(terms)
	return slices.Compact(terms), nil
}

func sortIntervals(terms []coord.Interval) {
	slices.SortFunc(terms, func(a, b coord.Interval) int { return cmp.Compare(a.Low, b.Low) })
}

func equalTo(value jsontext.Value) ([]coord.Interval, error) {
	term := appendTerm(make([]byte, 0, 64), value)
	switch {
	case term[0] != typeOther:
		return []coord.Interval{WithPrefix(string(term))}, nil
	case value.Kind() == '0':
		return nil, fmt.Errorf("has an outsized number, want at most %d digits and an exponent within ±%d",
			MaxDigits, MaxExponent)
	}
	return nil, errors.New(`compares with an object or array, want a single value, ` +
		`as in {"address.city": "Oslo"}, {"tags[]": "go"} or {"status": {"in": ["open", "paid"]}}`)
}

var errLongBound = fmt.Errorf("has too long a text, want at most %d bytes", maxTextBytes)

// boundedBy returns the terms on one side of a value. They all have its type.
func boundedBy(operator string, value jsontext.Value) ([]coord.Interval, error) {
	equal, err := equalTo(value)
	if err != nil {
		return nil, err
	}
	if value.Kind() == '"' {
		text := Unquote(value)
		if len(text) > maxTextBytes {
			return nil, errLongBound
		}
		// As plain text, such a time would be compared with the others as if it were in UTC.
		if zone, _ := cutLocalTime(text); beginsLike(text, "0000-00-00T00:00") && !isZone(zone) {
			return nil, errors.New(`has a time without a zone, or not of RFC 3339, ` +
				`want one such as "2026-05-01T12:00:00Z" or "2026-05-01T14:00:00+02:00"`)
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

func startingWith(value jsontext.Value) ([]coord.Interval, error) {
	if value.Kind() != '"' {
		return nil, errors.New(`has no text, want one as in {"starts_with": "Jo"}`)
	}
	text := Unquote(value)
	if len(text) > maxTextBytes {
		return nil, errLongBound
	}

	terms := []coord.Interval{WithPrefix(string(appendBeginning(nil, text)))}
	if itself := string(appendText(nil, inUTC(text))); !terms[0].Contains(itself) {
		terms = append(terms, WithPrefix(itself)) // A time begins with itself too, although its term is that of UTC.
	}
	sortIntervals(terms)
	return terms, nil
}

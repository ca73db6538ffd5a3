package term

import (
	"bytes"
	"cmp"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
)

// A filter has at most MaxWhereBytes of text, and maxConditions in all of its lists, which nest maxLevels deep.
const (
	MaxWhereBytes = 64 << 10
	maxConditions = 64
	maxLevels     = 4
)

const whereExample = `[["status", "=", "open"], ["cents", ">", 5000]]`

// ParseFilter reads a JSON list of conditions. Only its position makes a text an operator, so no value can become one:
//
//	[["cents", ">=", 5000], {"or": [[["note", "=", null, "nullable"]], [["items", "some", [["sku", "=", "a"]]]]]}]
//
// It also reads an object that maps each field to a text, a number or a boolean. An empty text has no conditions.
// An error wraps coord.ErrInvalidRequest. It names the field, but never a value.
func ParseFilter(where string, format coord.TermFormat) (Filter, error) {
	if where == "" {
		return nil, nil
	}
	if len(where) > MaxWhereBytes {
		return nil, invalid("where has %d bytes, want at most %d", len(where), MaxWhereBytes)
	}
	text := jsontext.Value(where)
	if kind := text.Kind(); (kind != '[' && kind != '{') || !text.IsValid(jsontext.AllowDuplicateNames(true)) {
		return nil, invalid("where is no valid JSON list of conditions, want one such as %s", whereExample)
	}

	p := filterParser{
		Decoder: jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true)), format: format,
	}
	if text.Kind() == '{' {
		return p.readObjectForm()
	}
	return p.readList(scope{level: 1})
}

// filterParser reads a text whose syntax has been checked, so its decoder cannot fail.
type filterParser struct {
	*jsontext.Decoder
	format     coord.TermFormat
	conditions int
	sawNull    bool // sawNull is set if the last condition compares with null.
}

// scope is where a list of conditions stands.
type scope struct {
	level     int
	inElement bool // inElement is set within "some".
}

func (p *filterParser) next() jsontext.Value {
	value, _ := p.ReadValue()
	return value
}

func (p *filterParser) skipDelimiter() { _, _ = p.ReadToken() }

// nextText reads a string, unless something else follows.
func (p *filterParser) nextText() (text string, ok bool) {
	if p.PeekKind() != '"' {
		return "", false
	}
	return string(Unquote(p.next())), true
}

// items enters the next object or array, and yields the number of each item, which the caller must read.
func (p *filterParser) items() iter.Seq[int] {
	return func(yield func(int) bool) {
		p.skipDelimiter()
		for i := 0; p.PeekKind() != '}' && p.PeekKind() != ']'; i++ {
			if !yield(i) {
				return
			}
		}
		p.skipDelimiter()
	}
}

// count counts a condition that contains no others.
func (p *filterParser) count() error {
	p.conditions++
	if p.conditions > maxConditions {
		return invalid(`where has more than %d conditions, want at most that many; "in" takes many values as one`,
			maxConditions)
	}
	return nil
}

func (p *filterParser) readList(s scope) (filter Filter, err error) {
	switch {
	case p.PeekKind() != '[':
		return nil, invalid(`where: "or" or "some" has no list of conditions, want one such as %s`, whereExample)
	case s.level > maxLevels:
		return nil, invalid(`where has more than %d levels of "or" and "some", want at most that many`, maxLevels)
	}
	for range p.items() {
		var c Condition
		if p.PeekKind() == '{' {
			c, err = p.readOr(s)
		} else {
			c, err = p.readCondition(s)
		}
		if err != nil {
			return nil, err
		}
		filter = append(filter, c)
	}
	if len(filter) == 0 && s.level > 1 {
		// A list of permissions that is empty by mistake would show every key.
		return nil, invalid(`where: an alternative of "or", or the list of "some", has no condition, want at least one`)
	}
	filter.sort()
	return filter, nil
}

func (f Filter) sort() {
	rank := func(c *Condition) int { return min(len(c.nested), 1) } // Single tests are cheaper.
	slices.SortStableFunc(f, func(a, b Condition) int {
		return cmp.Or(rank(&a)-rank(&b), cmp.Compare(a.Field, b.Field), cmp.Compare(a.Operator, b.Operator))
	})
}

var errMalformedCondition = invalid(`where has a malformed condition, want a field, an operator and a value, `+
	`as in %s, or {"or": [[["a", "=", 1]], [["b", "=", 2]]]}`, whereExample)

func (p *filterParser) readOr(s scope) (Condition, error) {
	p.skipDelimiter()
	if name, _ := p.nextText(); name != "or" || p.PeekKind() != '[' {
		return Condition{}, errMalformedCondition
	}
	c := Condition{Operator: "or"}
	for range p.items() {
		alternative, err := p.readList(scope{s.level + 1, s.inElement})
		if err != nil {
			return Condition{}, err
		}
		c.nested = append(c.nested, alternative)
	}
	if p.PeekKind() != '}' {
		return Condition{}, errMalformedCondition
	}
	p.skipDelimiter()
	if len(c.nested) == 0 {
		return c, p.count()
	}
	return c, nil
}

// readCondition reads a field, an operator, a value, and perhaps "nullable".
func (p *filterParser) readCondition(s scope) (c Condition, err error) {
	if p.PeekKind() != '[' {
		return c, errMalformedCondition
	}
	p.skipDelimiter()
	field, hasField := p.nextText()
	operator, hasOperator := p.nextText()
	if !hasField || !hasOperator || p.PeekKind() == ']' {
		return c, errMalformedCondition
	}
	if isElement := s.inElement && (field == "" || field == foldMark); !isElement {
		if err := CheckField("where", field); err != nil {
			return c, err
		}
	}

	c = Condition{Field: Canonical(field), Operator: operator}
	if operator == "some" {
		err = p.readSome(&c, s)
	} else {
		err = p.readValue(&c)
	}
	if err != nil {
		return c, err
	}

	flag, hasFlag := p.nextText()
	switch {
	case (hasFlag && flag != "nullable") || p.PeekKind() != ']':
		return c, errMalformedCondition
	case p.sawNull && !hasFlag:
		// A program that passes on a missing parameter would find all keys that lack the field.
		return c, c.refuse(errors.New(`compares with null, which a missing field equals too; ` +
			`want a value, or the fourth member "nullable", as in ["note", "=", null, "nullable"]`))
	}
	p.skipDelimiter()
	return c, nil
}

func (p *filterParser) readSome(c *Condition, s scope) error {
	if IsArray(c.Field) || strings.HasSuffix(c.Field, foldMark) {
		return c.refuse(errors.New(`needs the array itself, want it without [] and [nocase], ` +
			`as in ["items", "some", [["sku", "=", "a"]]]`))
	}
	within, err := p.readList(scope{s.level + 1, true})
	c.nested = []Filter{within}
	c.elementFields = within.Fields()
	p.sawNull = false
	return err
}

// refuse returns the error of a condition. reason is the end of a sentence about it.
func (c *Condition) refuse(reason error) error {
	return fmt.Errorf("%w: where: the condition %.32q of the field %q %w",
		coord.ErrInvalidRequest, c.Operator, c.Field, reason)
}

// readValue reads the value that follows an operator.
func (p *filterParser) readValue(c *Condition) (err error) {
	how := comparison{p.format, strings.HasSuffix(c.Field, foldMark)}
	p.sawNull = p.PeekKind() == 'n'
	switch c.Operator {
	case "=", "!=":
		c.Terms, err = how.equalTo(p.nextOperand(c))
	case "in", "not_in":
		c.Terms, err = p.readAlternatives(c, how)
		c.isVoid = c.IsNegation() && len(c.Terms) == 0
	case "<", "<=", ">", ">=":
		bound := p.nextOperand(c)
		c.Terms, err = how.boundedBy(c.Operator, bound)
		c.misplacesTimes = bound.Kind() == '"' && !sortsAmongTimes(Unquote(bound), p.format)
	case "starts_with":
		err = how.setBeginning(c, p.next())
	case "contains", "ends_with":
		c.part, err = how.part(p.next())
		c.readsText = true
		c.types = 1 << typeText
		c.isVoid = len(c.part) == 0
	default:
		err = errors.New("is unknown, want =, !=, <, <=, >, >=, in, not_in, starts_with, ends_with, contains or some")
	}
	if err != nil {
		return c.refuse(err)
	}
	if p.sawNull && IsArray(c.Field) {
		return c.refuse(errNullElement)
	}

	for _, terms := range c.Terms {
		c.types |= typeOf(terms.Low)
	}
	return p.count()
}

// Some users mean by this that an element is null, and others that the array is missing or empty.
var errNullElement = errors.New(`compares elements with null; want "some" for such an element, as in ` +
	`["items", "some", [["price", "=", null, "nullable"]]], ` +
	`or the array itself, as in ["items", "=", null, "nullable"]`)

// nextOperand reads a value with which a condition compares.
func (p *filterParser) nextOperand(c *Condition) jsontext.Value {
	value := p.next()
	c.namesTime = c.namesTime || (value.Kind() == '"' && isTime(Unquote(value), p.format))
	return value
}

func (p *filterParser) readAlternatives(c *Condition, how comparison) (terms []coord.Interval, err error) {
	if p.PeekKind() != '[' {
		return nil, errors.New(`has no array, want one as in ["status", "in", ["open", "paid"]]`)
	}
	for range p.items() {
		p.sawNull = p.sawNull || p.PeekKind() == 'n'
		one, err := how.equalTo(p.nextOperand(c))
		if err != nil {
			return nil, err
		}
		terms = append(terms, one...)
	}
	sortIntervals(terms)
	return slices.Compact(terms), nil
}

// readObjectForm reads an object that maps each field to a value.
func (p *filterParser) readObjectForm() (filter Filter, err error) {
	for range p.items() {
		field, _ := p.nextText()
		if err := CheckField("where", field); err != nil {
			return nil, err
		}
		field = Canonical(field)
		if slices.ContainsFunc(filter, func(c Condition) bool { return c.Field == field }) {
			return nil, invalid("where has the field %q twice, want a list of conditions, such as %s",
				field, whereExample)
		}
		if kind := p.PeekKind(); kind == '{' || kind == 'n' {
			return nil, invalid(`where: the field %q has an object or null, which a visitor could have sent as a `+
				`value; want a list of conditions, such as [[%[1]q, ">", 5]] or [[%[1]q, "=", null, "nullable"]]`,
				field)
		}

		c := Condition{Field: field, Operator: "="}
		if err := p.readValue(&c); err != nil {
			return nil, err
		}
		filter = append(filter, c)
	}
	filter.sort()
	return filter, nil
}

package term

import (
	"bytes"
	"encoding/json/jsontext"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
)

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", coord.ErrInvalidRequest, fmt.Sprintf(format, args...))
}

// Document is some fields of a JSON object. The zero value is ready for Read, and can be reused.
// A Document must not be copied, and is not safe for concurrent use.
type Document struct {
	Format coord.TermFormat
	// ForChange is set if a match is patched or deleted. More values are misfits then.
	ForChange bool
	// Spend, unless it is nil, is called before each folding of a text, and before conditions read more bytes than the
	// value has. After it has failed, the results mean nothing until the next Read: see Err.
	Spend func(bytes int) error

	text    []byte
	members []member
	names   []Name // names has the paths of all members.
	recent  int    // recent is the member that was asked for last.

	prepaid int // prepaid is how many more bytes conditions may read before they spend any.
	err     error

	operand operand
	term    []byte    // term is a reusable buffer.
	element *Document // element reads the elements of an array. It is nil until one is needed.
}

// member is a field, and its value in the document.
type member struct {
	field   string
	path    []Name // path ends before any [].
	isArray bool
	inner   string // inner is what follows the [], as a field of each element.
	folds   bool

	value    jsontext.Value // value is empty if the field is missing.
	entered  int            // entered counts the names of path that lead to where the reading is.
	hiddenBy obstacle       // hiddenBy is what path has met instead of an object, if anything.
}

// Read finds some valid fields of a value in one pass, and reports whether the value is one valid JSON object.
// Only those fields may be asked for afterwards, and only while the value is unchanged.
func (d *Document) Read(value []byte, fields []string) (isObject bool) {
	value = SkipMark(value, d.Format)
	d.begin(value, fields)
	d.prepaid = len(value)

	at := skipSpace(value, 0)
	if peek(value, at) != '{' {
		return false
	}
	end := d.readObject(at, 0)
	return skipSpace(value, end) == len(value)
}

// SkipMark returns a value without its byte order mark, if the format skips that.
func SkipMark(value []byte, format coord.TermFormat) []byte {
	if format < coord.TermFormat2 {
		return value
	}
	return bytes.TrimPrefix(value, []byte("\uFEFF"))
}

// begin forgets the previous value. It parses the fields only if they are new.
func (d *Document) begin(value []byte, fields []string) {
	d.text = value
	d.err = nil
	d.operand.reset(nil, false)
	if !slices.EqualFunc(d.members, fields, func(m member, field string) bool { return m.field == field }) {
		d.parseFields(fields)
	}
	for i := range d.members {
		m := &d.members[i]
		m.value = nil
		m.entered = 0
		m.hiddenBy = obstacle{}
	}
}

func (d *Document) parseFields(fields []string) {
	clear(d.members)
	d.members = slices.Grow(d.members[:0], len(fields))
	d.names = slices.Grow(d.names[:0], 2*len(fields))
	d.recent = 0
	for _, field := range fields {
		p, _ := parsePath(field, d.names[len(d.names):])
		d.names = append(d.names, p.Names...)

		m := member{field: field, path: p.Names, isArray: p.Array > 0, folds: p.Folds}
		if m.isArray {
			m.path = p.Names[:p.Array]
			inner := field[m.path[p.Array-1].End+len(elementsMark):]
			m.inner = strings.TrimPrefix(strings.TrimSuffix(inner, foldMark), ".")
		}
		d.members = append(d.members, m)
	}
}

// readObject is skipValue for an object to which a number of names have led, and finds the fields in it.
func (d *Document) readObject(at, depth int) int {
	at, more := enter(d.text, at, '}')
	for more {
		var name []byte
		name, at = skipName(d.text, at)
		if at == malformed {
			return malformed
		}
		at = d.readMember(at, depth, Unquote(name))
		at, more = proceed(d.text, at, '}')
	}
	return at
}

// readMember is skipValue for the value that follows a name.
func (d *Document) readMember(at, depth int, name []byte) (end int) {
	var isWanted, hasWanted bool // hasWanted is set if a field lies within the value.
	for i := range d.members {
		m := &d.members[i]
		switch {
		case m.entered != depth || depth >= len(m.path):
		case m.path[depth].Text == string(name):
			m.value = nil // Of repeated names, only the last counts.
			m.hiddenBy = obstacle{}
			m.entered++
			isWanted = true
			hasWanted = hasWanted || m.entered < len(m.path)
		case depth+1 < len(m.path) && m.value == nil && slices.Contains(name, '.') && joins(name, m.path[depth:]):
			m.hiddenBy = obstacle{dottedName, depth}
		}
	}

	if hasWanted && peek(d.text, at) == '{' {
		end = d.readObject(at, depth+1)
	} else {
		end = skipValue(d.text, at, depth+1)
	}
	if !isWanted || end == malformed {
		return end
	}

	value := jsontext.Value(d.text[at:end])
	for i := range d.members {
		m := &d.members[i]
		if m.entered <= depth {
			continue
		}
		m.entered = depth
		if len(m.path) == depth+1 {
			m.value = value
		} else if value.Kind() != '{' {
			m.hiddenBy = obstacleOf(value, depth+1)
		}
	}
	return end
}

// joins reports whether one name is several others, with dots between them.
func joins(name []byte, names []Name) bool {
	for i, part := range names {
		rest, hasDot := bytes.CutPrefix(name, []byte("."))
		if hasDot != (i > 0) || !bytes.HasPrefix(rest, []byte(part.Text)) {
			return false
		}
		name = rest[len(part.Text):]
	}
	return len(name) == 0
}

// member returns one of the fields of Read. Callers mostly ask in that order, so the search begins at the last one.
func (d *Document) member(field string) *member {
	for range d.members {
		if d.members[d.recent].field == field {
			return &d.members[d.recent]
		}
		d.recent++
		if d.recent == len(d.members) {
			d.recent = 0
		}
	}
	panic("term: the document was not read for the field " + field) // Null in its place would be a wrong result.
}

// Err returns the error of Spend since the last Read.
func (d *Document) Err() error { return d.err }

// spend pays for some bytes of work, and reports whether the work may be done.
func (d *Document) spend(bytes int) bool {
	if d.Spend != nil && d.err == nil && bytes > 0 {
		d.err = d.Spend(bytes)
	}
	return d.err == nil
}

// reread is spend for bytes that a condition reads. Who has paid for the value has paid for one such reading of it.
func (d *Document) reread(bytes int) bool {
	paid := min(bytes, d.prepaid)
	d.prepaid -= paid
	return d.spend(bytes - paid)
}

// Value returns the JSON of a field without [], which is empty if the field is missing. It is a part of the document.
func (d *Document) Value(field string) jsontext.Value { return d.member(field).value }

// AppendTerm appends the term of a field without [].
func (d *Document) AppendTerm(dst []byte, field string) []byte {
	m := d.member(field)
	return d.appendTermOf(dst, m.value, m.folds)
}

// appendTermOf appends the term of one of the document's values.
func (d *Document) appendTermOf(dst []byte, value jsontext.Value, folds bool) []byte {
	folds = folds && value.Kind() == '"' && d.spend(len(value))
	return comparison{d.Format, folds}.appendTerm(dst, value)
}

// Join returns the terms of some fields, one after the other. No field may stand for elements.
func (d *Document) Join(fields []string) string {
	d.term = d.term[:0]
	for _, field := range fields {
		d.term = d.AppendTerm(d.term, field)
	}
	return string(d.term)
}

// Terms yields the term and the JSON of a field, or those of each element. Each term is valid until the next.
// The JSON of a missing field is empty. Only an array has elements.
func (d *Document) Terms(field string) iter.Seq2[[]byte, jsontext.Value] {
	return func(yield func([]byte, jsontext.Value) bool) {
		m := d.member(field)
		for value := range d.values(m) {
			d.term = d.appendTermOf(d.term[:0], value, m.folds)
			if !yield(d.term, value) {
				return
			}
		}
	}
}

// Values is Terms without the terms.
func (d *Document) Values(field string) iter.Seq[jsontext.Value] {
	return func(yield func(jsontext.Value) bool) {
		for value := range d.values(d.member(field)) {
			if !yield(value) {
				return
			}
		}
	}
}

// values yields the value of a field, or one for each element, and what has hidden that value.
func (d *Document) values(m *member) iter.Seq2[jsontext.Value, obstacle] {
	return func(yield func(jsontext.Value, obstacle) bool) {
		if !m.isArray {
			yield(m.value, m.hiddenBy)
			return
		}
		for value := range d.elements(m.value) {
			var hiddenBy obstacle
			if m.inner != "" {
				inner := &d.readElement(value, []string{m.inner}).members[0]
				value, hiddenBy = inner.value, inner.hiddenBy
			}
			if !yield(value, hiddenBy) {
				return
			}
		}
	}
}

// elements yields the elements of one of the document's values, if that is an array.
func (d *Document) elements(value jsontext.Value) iter.Seq[jsontext.Value] {
	return func(yield func(jsontext.Value) bool) {
		if value.Kind() != '[' {
			return
		}
		for at, more := enter(value, 0, ']'); more && d.err == nil; {
			end := skipValue(value, at, 1) // Read has checked the syntax.
			if !yield(value[at:end]) {
				return
			}
			at, more = proceed(value, end, ']')
		}
	}
}

// readElement finds some fields of an array's element. A field without names is the element itself, and only an object
// has others. The result is valid until the next call.
func (d *Document) readElement(element jsontext.Value, fields []string) *Document {
	if d.element == nil {
		d.element = &Document{Spend: func(bytes int) error {
			d.spend(bytes)
			return d.err
		}}
	}
	e := d.element
	e.Format = d.Format
	e.ForChange = d.ForChange
	e.begin(element, fields)
	e.prepaid = len(element)

	if element.Kind() == '{' {
		e.readObject(0, 0) // Read has checked the syntax.
	}
	for i := range e.members {
		if m := &e.members[i]; len(m.path) == 0 {
			m.value = element
		} else if element.Kind() != '{' {
			m.hiddenBy = obstacleOf(element, 0)
		}
	}
	return e
}

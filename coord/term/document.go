package term

import (
	"bytes"
	"fmt"
	"iter"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/pairdb/coordinator/coord"
)

// elementsMark follows the path of an array in a field that stands for its elements, or for a field of each.
const elementsMark = "[]"

// maxFieldBytes limits the path of a field.
const maxFieldBytes = 256

// IsArray reports whether a field has a value for each element of an array, as tags[] and items[].sku do.
func IsArray(field string) bool { return strings.Contains(field, elementsMark) }

// IsInElements reports whether a field lies in the objects of an array, as items[].sku does.
func IsInElements(field string) bool { return strings.Contains(field, elementsMark+".") }

// pathOf returns the part of a field before any [].
func pathOf(field string) string {
	path, _, _ := strings.Cut(field, elementsMark)
	return path
}

// CheckField returns a coord.ErrInvalidRequest for a malformed field. where says where it was found.
func CheckField(where, field string) error {
	path := strings.TrimSuffix(field, elementsMark)
	if array, inner, ok := strings.Cut(field, elementsMark+"."); ok {
		path = array + "." + inner
	}
	reserved := func(r rune) bool { return r == '[' || r == ']' || r == utf8.RuneError || unicode.IsControl(r) }
	hasEmptyName := strings.Contains("."+path+".", "..")
	if len(path) > maxFieldBytes || hasEmptyName || strings.ContainsFunc(path, reserved) {
		return invalid("%s: the field %.64q is malformed, want up to %d bytes with at most one [], "+
			"such as status, address.city, tags[] or items[].sku",
			where, field, maxFieldBytes)
	}
	return nil
}

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", coord.ErrInvalidRequest, fmt.Sprintf(format, args...))
}

// Document is some fields of a JSON object. The zero value is ready for Read, and can be reused.
// A Document must not be copied, and is not safe for concurrent use.
type Document struct {
	text    []byte
	members []member

	input   bytes.Buffer
	decoder jsontext.Decoder
	term    []byte    // term is a reusable buffer.
	element *Document // element reads the objects in an array. It is nil until one is needed.
}

// member is a field's path, and its value in the document. The value is empty if the field is missing.
type member struct {
	path  string
	value jsontext.Value
}

// Read finds some fields of a value in one pass, and reports whether the value is one valid JSON object.
// Only those fields may be asked for afterwards, and only while the value is unchanged.
func (d *Document) Read(value []byte, fields []string) (isObject bool) {
	d.text = value
	clear(d.members)
	d.members = d.members[:0]
	for _, field := range fields {
		d.members = append(d.members, member{path: pathOf(field)})
	}

	d.decode(value)
	if d.decoder.PeekKind() != '{' || d.readObject("") != nil {
		return false
	}
	return len(bytes.TrimLeft(value[d.decoder.InputOffset():], whitespace)) == 0
}

const whitespace = " \t\r\n"

// decode makes the decoder begin at a value.
func (d *Document) decode(value []byte) {
	d.input = *bytes.NewBuffer(slices.Clip(value))
	// Without these options, half a surrogate pair in any field would hide the whole document from all queries.
	d.decoder.Reset(&d.input, jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
}

// readObject reads the next object. The paths of its members begin with parent, which is empty or ends with a dot.
func (d *Document) readObject(parent string) error {
	if _, err := d.decoder.ReadToken(); err != nil {
		return err
	}
	for d.decoder.PeekKind() != '}' {
		name, err := d.decoder.ReadValue()
		if err != nil {
			return err
		}
		if err := d.readMember(parent, Unquote(name)); err != nil {
			return err
		}
	}
	_, err := d.decoder.ReadToken()
	return err
}

// readMember reads the value that follows a name.
func (d *Document) readMember(parent string, name []byte) (err error) {
	var wanted, inner string // wanted is the member's path, and inner its members' parent, if any field needs them.
	for i := range d.members {
		m := &d.members[i]
		rest, below := strings.CutPrefix(m.path, parent)
		first, _, nested := strings.Cut(rest, ".")
		if !below || first != string(name) {
			continue
		}
		m.value = nil // Of repeated names, only the last counts.
		if nested {
			inner = m.path[:len(parent)+len(name)+1]
		} else {
			wanted = m.path
		}
	}

	start := d.decoder.InputOffset()
	if inner != "" && d.decoder.PeekKind() == '{' {
		err = d.readObject(inner)
	} else {
		_, err = d.decoder.ReadValue()
	}
	if err != nil || wanted == "" {
		return err
	}

	for i := range d.members {
		if m := &d.members[i]; m.path == wanted {
			m.value = bytes.TrimLeft(d.text[start:d.decoder.InputOffset()], whitespace+":")
		}
	}
	return nil
}

func (d *Document) valueOf(field string) jsontext.Value {
	path := pathOf(field)
	return d.members[slices.IndexFunc(d.members, func(m member) bool { return m.path == path })].value
}

// Size returns the bytes of a field's value, which a condition on it reads.
func (d *Document) Size(field string) int { return len(d.valueOf(field)) }

// Join returns the terms of some fields, one after the other. No field may stand for elements.
func (d *Document) Join(fields []string) string {
	d.term = d.term[:0]
	for _, field := range fields {
		d.term = appendTerm(d.term, d.valueOf(field))
	}
	return string(d.term)
}

// terms yields the term of each of a field's values. Each is valid until the next.
func (d *Document) terms(field string) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for value := range d.values(field) {
			d.term = appendTerm(d.term[:0], value)
			if !yield(d.term) {
				return
			}
		}
	}
}

// values yields the value of a field, or one for each element. A missing one is empty. Only an array has elements.
func (d *Document) values(field string) iter.Seq[jsontext.Value] {
	return func(yield func(jsontext.Value) bool) {
		value := d.valueOf(field)
		_, inner, isArray := strings.Cut(field, elementsMark)
		if !isArray {
			yield(value)
			return
		}
		if value.Kind() != '[' {
			return
		}

		d.decode(value)
		_, _ = d.decoder.ReadToken() // Read has checked the syntax.
		for d.decoder.PeekKind() != ']' {
			element, err := d.decoder.ReadValue()
			if err != nil || !yield(d.within(element, strings.TrimPrefix(inner, "."))) {
				return
			}
		}
	}
}

// within returns the value at a path in an element, or the element itself if the path is empty.
func (d *Document) within(element jsontext.Value, path string) jsontext.Value {
	if path == "" {
		return element
	}
	if element.Kind() != '{' {
		return nil
	}
	return d.readElement(element, []string{path}).valueOf(path)
}

// readElement finds some fields of an array's element. Only an object has any. The result is valid until the next call.
func (d *Document) readElement(element jsontext.Value, paths []string) *Document {
	if d.element == nil {
		d.element = new(Document)
	}
	d.element.Read(element, paths)
	return d.element
}

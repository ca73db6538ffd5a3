package term

import (
	"encoding/json/jsontext"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	// elementsMark follows the path of an array in a field that stands for its elements, or for a field of each.
	elementsMark = "[]"
	// foldMark ends a field whose texts are compared without their case.
	foldMark = "[nocase]"
	// maxFieldBytes limits the canonical spelling of a field, without those marks.
	maxFieldBytes = 256
)

// Path is a parsed field, such as items[].sku or votes["ada@example.com"].
type Path struct {
	Names []Name
	// Array is the number of names before the [], or 0 if there is none.
	Array int
	Folds bool // Folds is set by [nocase].
}

// Name is one step of a Path.
type Name struct {
	Text   string
	Quoted bool
	End    int // End is the length of the field's spelling up to and including this name.
}

// ParsePath returns a coord.ErrInvalidRequest for a malformed field. where says where it was found.
func ParsePath(where, field string) (Path, error) {
	p, ok := parsePath(field, nil)
	if !ok || len(p.Names) == 0 || p.isTooLong(field) {
		return Path{}, invalid("%s: the field %.64q is malformed, want up to %d bytes with at most one [], such as "+
			`status, address.city, tags[], items[].sku, votes["ada@example.com"] or name[nocase]`,
			where, field, maxFieldBytes)
	}
	return p, nil
}

// CheckField returns the error of ParsePath.
func CheckField(where, field string) error {
	_, err := ParsePath(where, field)
	return err
}

// parsePath appends the names to an empty buffer. A field without names stands for an element of an array.
func parsePath(field string, buffer []Name) (p Path, ok bool) {
	field, p.Folds = strings.CutSuffix(field, foldMark)
	p.Names = buffer
	for rest := field; rest != ""; {
		isFirst := len(p.Names) == 0
		var name Name
		switch {
		case strings.HasPrefix(rest, elementsMark) && !isFirst && p.Array == 0:
			p.Array = len(p.Names)
			rest = rest[len(elementsMark):]
			continue
		case rest[0] == '[':
			name, rest, ok = cutQuotedName(rest)
		case isFirst:
			name, rest, ok = cutPlainName(rest)
		case rest[0] == '.':
			name, rest, ok = cutPlainName(rest[1:])
		default:
			ok = false
		}
		if !ok || len(p.Names) == maxFieldBytes {
			return Path{}, false
		}
		name.End = len(field) - len(rest)
		p.Names = append(p.Names, name)
	}
	return p, true
}

func cutPlainName(text string) (_ Name, rest string, ok bool) {
	end := strings.IndexFunc(text, needsQuotes)
	if end < 0 {
		end = len(text)
	}
	return Name{Text: text[:end]}, text[end:], end > 0
}

func needsQuotes(r rune) bool {
	return r == '.' || r == '[' || r == ']' || r == utf8.RuneError || unicode.IsControl(r)
}

// cutQuotedName reads a JSON string in brackets.
func cutQuotedName(text string) (_ Name, rest string, ok bool) {
	closing := len(`["`)
	for ; closing < len(text) && text[closing] != '"'; closing++ {
		if text[closing] == '\\' {
			closing++
		}
	}
	if closing >= len(text) || !strings.HasPrefix(text[closing:], `"]`) {
		return Name{}, "", false
	}
	name, err := jsontext.AppendUnquote(nil, text[1:closing+1])
	return Name{Text: string(name), Quoted: true}, text[closing+len(`"]`):], err == nil
}

func (p Path) isTooLong(field string) bool {
	return len(field) > maxFieldBytes && len(Path{Names: p.Names}.String()) > maxFieldBytes
}

// String returns the canonical spelling, which quotes only the names that need it.
func (p Path) String() string {
	var text []byte
	for i, name := range p.Names {
		switch {
		case name.Text == "" || strings.ContainsFunc(name.Text, needsQuotes):
			text, _ = jsontext.AppendQuote(append(text, '['), name.Text) // A parsed name is valid UTF-8.
			text = append(text, ']')
		case i == 0:
			text = append(text, name.Text...)
		default:
			text = append(append(text, '.'), name.Text...)
		}
		if i+1 == p.Array {
			text = append(text, elementsMark...)
		}
	}
	if p.Folds {
		text = append(text, foldMark...)
	}
	return string(text)
}

func hasQuotedName(field string) bool { return strings.Contains(field, `["`) }

// Canonical returns the one spelling of a field that conditions and indexes have. It leaves a malformed field as it is.
func Canonical(field string) string {
	if !hasQuotedName(field) {
		return field
	}
	if p, ok := parsePath(field, nil); ok {
		return p.String()
	}
	return field
}

// CanonicalAll returns Canonical of each field. It does not change its argument.
func CanonicalAll(fields []string) []string {
	if !slices.ContainsFunc(fields, hasQuotedName) {
		return fields
	}
	canonical := make([]string, len(fields))
	for i, field := range fields {
		canonical[i] = Canonical(field)
	}
	return canonical
}

// IsArray reports whether a field has a value for each element of an array, as tags[] and items[].sku do.
func IsArray(field string) bool {
	if !hasQuotedName(field) {
		return strings.Contains(field, elementsMark)
	}
	p, _ := parsePath(field, nil)
	return p.Array > 0
}

package bulk

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/coord/decimal"
	"github.com/pairdb/coordinator/rpc/client"
)

// KeyTemplate makes the key of a document from some of its fields, as in user/{id}.
type KeyTemplate struct {
	fields   []string
	literals []string // literals are the texts before, between and after the fields.
}

var templatePart = regexp.MustCompile(`\{\{|\}\}|\{[^{}]+\}|[{}]|[^{}]+`)

// ParseKeyTemplate parses a template. Doubled braces stand for single ones, which a key needs for its partition tag.
func ParseKeyTemplate(text string) (*KeyTemplate, error) {
	t := &KeyTemplate{literals: []string{""}}
	for _, part := range templatePart.FindAllString(text, -1) {
		literal := &t.literals[len(t.fields)]
		switch {
		case part == "{" || part == "}":
			return nil, errors.New("a brace encloses no field; write {{ or }} for a brace in the key")
		case part == "{{" || part == "}}":
			*literal += part[:1]
		case part[0] == '{':
			t.fields = append(t.fields, part[1:len(part)-1])
			t.literals = append(t.literals, "")
		default:
			*literal += part
		}
	}
	if len(t.fields) == 0 {
		return nil, errors.New("it names no field, so all documents would get one key; want a form like user/{id}")
	}
	return t, nil
}

// entry returns a JSON object with its key.
func (t *KeyTemplate) entry(document []byte) (Entry, error) {
	isWholeKey := len(t.fields) == 1 && t.literals[0] == "" && t.literals[1] == ""
	key := t.literals[0]
	for i, field := range t.fields {
		part, err := keyText(document, field)
		if err != nil {
			return Entry{}, fmt.Errorf("the field %q of -key %w", field, err)
		}
		if !isWholeKey {
			// Unescaped, a slash would move the key under another prefix, and braces into another partition.
			if part, err = client.MakeKey(part); err != nil {
				return Entry{}, fmt.Errorf("the field %q of -key: %w", field, err)
			}
		}
		key += part + t.literals[i+1]
	}
	return Entry{Key: key, Value: document}, nil
}

// keyText returns the text of a field, or the digits of its number. An integer has its plain digits, even if the
// document has 7.0, because include looks for those.
func keyText(document []byte, field string) (string, error) {
	value := fieldOf(document, field)
	switch {
	case value == nil:
		return "", fmt.Errorf("is missing; the document has %.40q", firstNames(document))
	case value.Kind() == '"':
		text, err := jsontext.AppendUnquote(nil, value)
		if len(bytes.TrimSpace(text)) == 0 {
			return "", errors.New("is empty")
		}
		return string(text), err
	case value.Kind() != '0':
		return "", fmt.Errorf("is %.40s, want text or a number", value)
	case bytes.ContainsAny(value, ".eE"):
		if n, isInteger := decimal.Int64(value); isInteger {
			return strconv.FormatInt(n, 10), nil
		}
	}
	return string(value), nil
}

// firstNames returns some names of an object's members. They show a misspelling, or a wrapper around the documents.
func firstNames(object []byte) []string {
	const most = 8
	var members map[string]jsontext.Value
	_ = json.Unmarshal(object, &members) // The caller has checked the object.
	names := slices.Sorted(maps.Keys(members))
	return names[:min(len(names), most)]
}

// fieldOf returns the member of an object that has a name, or else the one at that path, such as address.city.
// The result is nil if there is neither.
func fieldOf(object []byte, name string) jsontext.Value {
	value := memberOf(object, name)
	if first, rest, isPath := strings.Cut(name, "."); value == nil && isPath {
		return fieldOf(memberOf(object, first), rest)
	}
	return value
}

// memberOf returns the member that has a name, or nil, also for something else than an object.
// It reads no further, since a key's field is mostly the first.
func memberOf(object []byte, name string) jsontext.Value {
	tokens := jsontext.NewDecoder(bytes.NewBuffer(object), jsontext.AllowDuplicateNames(true))
	if opening, err := tokens.ReadToken(); err != nil || opening.Kind() != '{' {
		return nil
	}
	for tokens.PeekKind() == '"' {
		token, err := tokens.ReadToken()
		found := err == nil && token.String() == name
		value, err := tokens.ReadValue()
		if err != nil {
			return nil
		}
		if found {
			return value
		}
	}
	return nil
}

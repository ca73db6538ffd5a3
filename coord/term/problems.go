package term

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"
)

// This file says why a unique index cannot compare a value. The texts reach logs, so they quote nothing of the value.

// problemOfFields returns why some fields of a JSON object cannot be compared, or "".
func (d *Document) problemOfFields(fields []string) string {
	for _, field := range fields {
		m := d.member(field)
		var problem string
		switch kind := m.value.Kind(); {
		case m.hiddenBy.cause == arrayInTheWay:
			problem = "leads through an array"
		case kind == '{':
			problem = "is an object"
		case kind == '[':
			problem = "is an array"
		case kind == '0' && IsOutsized(m.value):
			problem = fmt.Sprintf("is a number with more than %d digits, or an exponent beyond ±%d",
				MaxDigits, MaxExponent)
		case kind != '"':
		case !utf8.Valid(m.value):
			problem = "has bytes that are not UTF-8"
		case bytes.Contains(m.value, []byte(`\u`)) && !m.value.IsValid():
			problem = "has half of a UTF-16 surrogate pair"
		}
		if problem != "" {
			return fmt.Sprintf("the field %q %s", field, problem)
		}
	}
	return ""
}

// problemOfValue returns why a value that is no JSON object cannot be compared. It returns "" for a single value, such
// as a counter, which has no fields.
func (d *Document) problemOfValue() string {
	decoder := lenientDecoder(d.text)
	value, err := decoder.ReadValue()
	at := skipSpace(d.text, int(decoder.InputOffset()))
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		at = min(int(syntax.ByteOffset), len(d.text))
	}

	switch {
	case err != nil || at < len(d.text):
		return "the value is no valid JSON: it " + fault(d.text, at)
	case value.Kind() == '[':
		return "the value is an array, and no JSON object"
	}
	return ""
}

// lenientDecoder returns a decoder that accepts what skipValue does, and can tell where a text is malformed.
func lenientDecoder(text []byte) *jsontext.Decoder {
	input := bytes.NewBuffer(slices.Clip(text))
	return jsontext.NewDecoder(input, jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
}

// fault describes what stands at the offset at which a value stops being JSON.
func fault(value []byte, at int) string {
	rest := bytes.TrimPrefix(value[at:], []byte("-"))
	r, size := utf8.DecodeRune(value[at:])
	switch {
	case skipSpace(value, 0) == len(value):
		return "is empty"
	case at == len(value):
		return "ends too early"
	case bytes.HasPrefix(rest, []byte("NaN")):
		return fmt.Sprintf("has NaN at byte %d", at)
	case bytes.HasPrefix(rest, []byte("Infinity")):
		return fmt.Sprintf("has Infinity at byte %d", at)
	case (r == utf8.RuneError && size == 1) || r == 0 || (at == 0 && !utf8.Valid(value)):
		return "has bytes that are not UTF-8 text, as UTF-16 or compressed data has"
	case (r == '[' || r == '{') && depthAfter(value[:at]) >= maxNesting:
		return fmt.Sprintf("is nested more than %d levels deep", maxNesting)
	}
	return fmt.Sprintf("has an error of syntax at byte %d", at)
}

// depthAfter returns how many arrays and objects are open after the beginning of a value.
func depthAfter(beginning []byte) int {
	decoder := lenientDecoder(beginning)
	for {
		if _, err := decoder.ReadToken(); err != nil {
			return decoder.StackDepth()
		}
	}
}

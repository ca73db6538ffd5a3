// Package strictjson refuses JSON input that package encoding/json would accept with a loss.
//
// That package skips unknown fields, ignores the case of names, keeps only the last of a repeated field, and replaces
// invalid Unicode. RFC 7493 (I-JSON) forbids the last two. All functions are safe for concurrent use.
package strictjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Unmarshal decodes one JSON object into the struct that v points to. The struct has no embedded or nested struct.
// A field is an error unless its name is exactly that of a tag. The object must also pass Check.
func Unmarshal(data []byte, v any) error {
	decoder := json.NewDecoder(bytes.NewReader(data))
	if err := decoder.Decode(v); err != nil {
		return err
	}
	if rest := bytes.TrimSpace(data[decoder.InputOffset():]); len(rest) > 0 {
		return errors.New("more text follows the object")
	}

	known := fieldNames(v)
	return check(data, 1, func(quoted []byte) error {
		if !slices.Contains(known, string(quoted[1:len(quoted)-1])) {
			return fmt.Errorf("unknown field %.50s; the fields are %s", quoted, strings.Join(known, ", "))
		}
		return nil
	})
}

func fieldNames(v any) (names []string) {
	for field := range reflect.TypeOf(v).Elem().Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		names = append(names, name)
	}
	return names
}

// Check refuses invalid Unicode and repeated fields in a text that package json has accepted.
//
// Fields are compared as package json matches them, without regard to case. That is wrong for an object whose names are
// data, so only the outer levels of objects are compared. The outermost object is level 1, and lists add no level.
func Check(data []byte, levels int) error {
	return check(data, levels, func([]byte) error { return nil })
}

// check is Check, and also passes each compared name to admit, with its quotes.
func check(data []byte, levels int, admit func(quoted []byte) error) error {
	if !utf8.Valid(data) {
		return errors.New("the text is not valid UTF-8")
	}

	var (
		names  = make([][]byte, 0, 16) // names are the fields of all objects that are open.
		starts = make([]int, 0, 4)     // starts has the index of each open object's first field in names.
		last   []byte                  // last is the latest string, with its quotes.
	)
	for i := 0; i < len(data); i++ {
		switch data[i] {
		case '"':
			length, err := stringLength(data[i:])
			if err != nil {
				return err
			}
			last = data[i : i+length]
			i += length - 1
		case '{':
			starts = append(starts, len(names))
		case ':':
			if len(starts) > levels {
				continue
			}
			if err := admit(last); err != nil {
				return err
			}
			names = append(names, canonical(last))
		case '}':
			if len(starts) == 0 {
				return errSyntax
			}
			start := starts[len(starts)-1]
			if err := checkUnique(names[start:]); err != nil {
				return err
			}
			names = names[:start]
			starts = starts[:len(starts)-1]
		}
	}
	return nil
}

var errSyntax = errors.New("the text is not JSON")

// stringLength returns the length of the string at the start of data, with its quotes.
// An escape that is only half of a surrogate pair is an error.
func stringLength(data []byte) (int, error) {
	for i := 1; i < len(data); i++ {
		switch data[i] {
		case '"':
			return i + 1, nil
		case '\\':
			unit := escapedUnit(data[i:])
			if !utf16.IsSurrogate(unit) {
				i++ // The escaped character may be a quote or a backslash.
				continue
			}
			if utf16.DecodeRune(unit, escapedUnit(data[i+unitLength:])) == unicode.ReplacementChar {
				return 0, fmt.Errorf("%s is half of a surrogate pair, and not valid Unicode", data[i:i+unitLength])
			}
			i += 2*unitLength - 1
		}
	}
	return 0, errSyntax
}

const unitLength = len(`\u0000`)

// escapedUnit returns the UTF-16 code unit that is escaped at the start of data, or 0 if there is none.
func escapedUnit(data []byte) rune {
	if len(data) < unitLength || data[0] != '\\' || data[1] != 'u' {
		return 0
	}
	unit, err := strconv.ParseUint(string(data[2:unitLength]), 16, 16)
	if err != nil {
		return 0
	}
	return rune(unit)
}

// canonical returns the same quoted name for all spellings that package json takes for one field.
func canonical(quoted []byte) []byte {
	special := func(r rune) bool { return r == '\\' || r >= utf8.RuneSelf || unicode.IsUpper(r) }
	if !bytes.ContainsFunc(quoted, special) {
		return quoted
	}
	var name string
	if json.Unmarshal(quoted, &name) != nil {
		return quoted
	}
	// The detour through upper case also folds letters such as the long s, which are lower case already.
	return strconv.AppendQuote(nil, strings.ToLower(strings.ToUpper(name)))
}

// checkUnique sorts the names of an object's fields, and fails if one is repeated.
func checkUnique(names [][]byte) error {
	slices.SortFunc(names, bytes.Compare)
	for i := 1; i < len(names); i++ {
		if bytes.Equal(names[i-1], names[i]) {
			return fmt.Errorf("the field %.50s is given twice, want once", names[i])
		}
	}
	return nil
}

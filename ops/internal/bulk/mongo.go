package bulk

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"
	"uuid"
)

// unwrapper returns the function that makes plain JSON of the only member of an object such as {"$oid": "..."}, or nil.
// The names are those of MongoDB's Extended JSON, version 2, in its canonical and its relaxed form.
// The function returns nil for a value that JSON has no plain form of.
func unwrapper(name string) func(jsontext.Value) ([]byte, error) {
	switch name {
	case "$oid":
		return func(id jsontext.Value) ([]byte, error) { return id, nil }
	case "$date":
		return plainDate
	case "$numberInt", "$numberLong", "$numberDouble", "$numberDecimal":
		return plainNumber
	case "$uuid":
		return plainUUID
	case "$binary":
		return binaryUUID
	}
	return nil
}

// unwrapMongo replaces the wrappers of mongoexport in a compact document, so that queries find their values.
// All other bytes stay.
func unwrapMongo(document []byte) ([]byte, error) {
	opening := []byte(`{"$`)
	if !bytes.Contains(document, opening) {
		return document, nil
	}

	var plain []byte
	copied := 0 // copied is the number of bytes of the document that plain covers.
	tokens := jsontext.NewDecoder(bytes.NewBuffer(document))
	for {
		token, err := tokens.ReadToken()
		if errors.Is(err, io.EOF) {
			return append(plain, document[copied:]...), nil
		}
		if err != nil {
			return nil, err
		}
		start := int(tokens.InputOffset()) - 1
		if token.Kind() != '{' || !bytes.HasPrefix(document[start:], opening) {
			continue
		}

		value, err := readWrapper(tokens)
		if err != nil {
			return nil, err
		}
		if value != nil {
			plain = append(append(plain, document[copied:start]...), value...)
			copied = int(tokens.InputOffset()) + len("}")
		}
	}
}

// readWrapper reads the beginning of an object. If that is a wrapper, it returns the plain value, and otherwise nil.
func readWrapper(tokens *jsontext.Decoder) ([]byte, error) {
	token, err := tokens.ReadToken()
	if err != nil {
		return nil, err
	}
	name := token.String()
	unwrap := unwrapper(name)
	if unwrap == nil {
		return nil, nil
	}
	wrapped, err := tokens.ReadValue()
	if err != nil {
		return nil, err
	}

	wrapped = wrapped.Clone() // The next call of the decoder may reuse the bytes.
	if tokens.PeekKind() != '}' {
		return nil, nil
	}
	value, err := unwrap(wrapped)
	if err != nil {
		return nil, fmt.Errorf("%s is %.40s, %w", name, wrapped, err)
	}
	return value, nil
}

// plainNumber keeps all digits. NaN and Infinity stay text, because JSON has no such numbers.
func plainNumber(wrapped jsontext.Value) ([]byte, error) {
	switch text := bytes.Trim(wrapped, `"`); {
	case isNumber(text):
		return text, nil
	case string(text) == "NaN", string(text) == "Infinity", string(text) == "-Infinity":
		return wrapped, nil
	}
	return nil, errors.New("want a number")
}

// plainDate returns text in the form of RFC 3339, which queries compare as a time.
func plainDate(wrapped jsontext.Value) ([]byte, error) {
	if wrapped.Kind() == '"' {
		// Old releases of mongoexport write the zone without its colon.
		if at, err := time.Parse(`"2006-01-02T15:04:05-0700"`, string(wrapped)); err == nil {
			return at.MarshalJSON()
		}
		return wrapped, nil
	}
	if inner := fieldOf(wrapped, "$numberLong"); inner != nil {
		wrapped = bytes.Trim(inner, `"`)
	}
	milliseconds, err := strconv.ParseInt(string(wrapped), 10, 64)
	if err != nil {
		return nil, errors.New("want text, or milliseconds since 1970")
	}
	text, err := time.UnixMilli(milliseconds).UTC().MarshalJSON()
	if err != nil {
		return nil, errors.New("want a time in the years 0 to 9999")
	}
	return text, nil
}

// plainUUID returns the usual text of a UUID, in lower case.
func plainUUID(wrapped jsontext.Value) ([]byte, error) {
	var id uuid.UUID
	if wrapped.Kind() != '"' || json.Unmarshal(wrapped, &id) != nil {
		return nil, errors.New("want a UUID")
	}
	return json.Marshal(id)
}

// binaryUUID is plainUUID for bytes of the subtype 4. In the older subtype 3, their order depends on the driver.
func binaryUUID(wrapped jsontext.Value) ([]byte, error) {
	if subtype := string(fieldOf(wrapped, "subType")); subtype != `"04"` && subtype != `"4"` {
		return nil, nil
	}
	var id []byte
	if json.Unmarshal(fieldOf(wrapped, "base64"), &id) != nil || len(id) != len(uuid.UUID{}) {
		return nil, errors.New("want the 16 bytes of a UUID in base64")
	}
	return json.Marshal(uuid.UUID(id))
}

func isNumber(text jsontext.Value) bool { return text.Kind() == '0' && text.IsValid() }

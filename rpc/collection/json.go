package collection

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"unicode/utf8"

	"github.com/pairdb/coordinator/coord"
)

// ToJSON returns a stored collection as one line of JSON, or ErrInvalid. The members keep their order:
//
//	set, list       ["a","b"]
//	hash            {"name":"Ada","born":"1815"}
//	sorted set      {"a":1.5,"b":"inf"}
//
// Bytes that are not UTF-8 appear as {"base64":"/w=="} in place of a string. A hash or a sorted
// set with such a name becomes an array of pairs: [[{"base64":"/w=="},"value"]].
func ToJSON(t coord.ValueType, data []byte) ([]byte, error) {
	members, err := Decode(t, data)
	if err != nil {
		return nil, err
	}
	open := "["
	before := ""
	between := ""
	after := ""
	end := "]"
	switch {
	case !paired(t):
	case slices.ContainsFunc(members, func(m Member) bool { return !utf8.Valid(m.Name) }):
		before = "["
		between = ","
		after = "]"
	default:
		open = "{"
		between = ":"
		end = "}"
	}
	out := append(make([]byte, 0, len(data)+8*len(members)), open...)
	for i, m := range members {
		if i > 0 {
			out = append(out, ',')
		}
		out = append(appendText(append(out, before...), m.Name), between...)
		switch t {
		case coord.TypeHash:
			out = appendText(out, m.Value)
		case coord.TypeSortedSet:
			out = appendScore(out, m.Score)
		}
		out = append(out, after...)
	}
	return append(out, end...), nil
}

// Readable returns a string unchanged, and a collection as ToJSON does.
func Readable(t coord.ValueType, data []byte) ([]byte, error) {
	if t == coord.TypeString {
		return data, nil
	}
	return ToJSON(t, data)
}

func paired(t coord.ValueType) bool { return t == coord.TypeHash || t == coord.TypeSortedSet }

func appendText(out, text []byte) []byte {
	if !utf8.Valid(text) {
		return append(base64.StdEncoding.AppendEncode(append(out, `{"base64":"`...), text), `"}`...)
	}
	buffer := bytes.NewBuffer(out)
	encoder := json.NewEncoder(buffer)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(string(text)) // Every string can be encoded.
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n"))
}

func appendScore(out []byte, score float64) []byte {
	switch {
	case math.IsInf(score, 1):
		return append(out, `"inf"`...)
	case math.IsInf(score, -1):
		return append(out, `"-inf"`...)
	}
	number, _ := json.Marshal(score) // Marshal fails for NaN, which a stored score never is.
	return append(out, number...)
}

// FromJSON is the inverse of ToJSON. FromJSON also accepts any hash or sorted set as an array of [name, value] pairs,
// and the members of a sorted set in any order. All errors wrap ErrInvalid.
func FromJSON(t coord.ValueType, text []byte) ([]byte, error) {
	if !utf8.Valid(text) { // The JSON decoder would silently replace invalid UTF-8.
		return nil, fmt.Errorf("%w: the JSON of the %s is not UTF-8", ErrInvalid, t)
	}
	p := parser{tokens: json.NewDecoder(bytes.NewReader(text))}
	members := p.members(t)
	if p.err == nil {
		if _, err := p.tokens.Token(); !errors.Is(err, io.EOF) {
			p.expected("the end")
		}
	}
	if p.err != nil {
		return nil, fmt.Errorf("%w: the JSON of the %s: %w", ErrInvalid, t, p.err)
	}
	return Build(t, members)
}

// parser reads JSON token by token, because a Go map would lose the order of an object.
// The first error stops the parser.
type parser struct {
	tokens *json.Decoder
	err    error
}

func (p *parser) next() (token json.Token) {
	if p.err == nil {
		token, p.err = p.tokens.Token()
	}
	return token
}

func (p *parser) expected(what string) {
	if p.err == nil {
		p.err = fmt.Errorf("expected %s at byte %d", what, p.tokens.InputOffset())
	}
}

func (p *parser) skip(token json.Token) {
	if p.next() != token {
		p.expected(fmt.Sprintf("%q", token))
	}
}

func (p *parser) members(t coord.ValueType) (members []Member) {
	open := p.next()
	if open != json.Delim('[') && (open != json.Delim('{') || !paired(t)) {
		p.expected("the members")
	}
	pairs := paired(t) && open == json.Delim('[')
	for p.err == nil && p.tokens.More() {
		if pairs {
			p.skip(json.Delim('['))
		}
		m := Member{Name: p.text()}
		switch t {
		case coord.TypeHash:
			m.Value = p.text()
		case coord.TypeSortedSet:
			m.Score = p.score()
		}
		if pairs {
			p.skip(json.Delim(']'))
		}
		members = append(members, m)
	}
	p.next() // This token is the closing bracket, which the JSON decoder checks against the opening one.
	return members
}

func (p *parser) text() []byte {
	token := p.next()
	if text, ok := token.(string); ok {
		return []byte(text)
	}
	if token != json.Delim('{') {
		p.expected(`a string or {"base64":...}`)
	}
	p.skip("base64")
	encoded, ok := p.next().(string)
	text, err := base64.StdEncoding.DecodeString(encoded)
	if !ok || err != nil {
		p.expected("a string in base64")
	}
	p.skip(json.Delim('}'))
	return text
}

func (p *parser) score() float64 {
	token := p.next()
	switch token {
	case "inf":
		return math.Inf(1)
	case "-inf":
		return math.Inf(-1)
	}
	score, ok := token.(float64)
	if !ok {
		p.expected(`a number, "inf" or "-inf"`)
	}
	return score
}

// Show converts a stored value to the form that clients receive, which is JSON for a collection. Show omits a damaged
// value, and a value whose size in either form exceeds the argument most. A read of the key reports the cause.
func Show(t coord.ValueType, value []byte, most int) (shown []byte, omitted bool) {
	if len(value) > most {
		return nil, true
	}
	shown, err := Readable(t, value)
	if err != nil || len(shown) > most {
		return nil, true
	}
	return shown, false
}

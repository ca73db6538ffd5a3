package library

import (
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// Kinds of tokens, named as in the error messages of cjson. Any other kind describes invalid input.
const (
	tokenObject    = "T_OBJ_BEGIN"
	tokenObjectEnd = "T_OBJ_END"
	tokenArray     = "T_ARR_BEGIN"
	tokenArrayEnd  = "T_ARR_END"
	tokenString    = "T_STRING"
	tokenNumber    = "T_NUMBER"
	tokenBoolean   = "T_BOOLEAN"
	tokenNull      = "T_NULL"
	tokenColon     = "T_COLON"
	tokenComma     = "T_COMMA"
	tokenEnd       = "T_END"
)

// jsonDecoder differs from encoding/json: it keeps invalid UTF-8, accepts C's numbers, and charges the script's budget.
type jsonDecoder struct {
	lua.Call
	*jsonSettings
	data string
	at   int

	// These fields describe the current token.
	kind  string
	start int
	token lua.Value
}

func decodeJSON(c lua.Call, s *jsonSettings) lua.Value {
	d := jsonDecoder{Call: c, jsonSettings: s, data: c.String(1)}
	if len(d.data) >= 2 && (d.data[0] == 0 || d.data[1] == 0) {
		c.Fail("JSON parser does not support UTF-16 or UTF-32")
	}
	c.Spend(len(d.data) / 8)
	d.next()
	v := d.value(1)
	d.next()
	d.expect(tokenEnd, "the end")
	return v
}

func (d *jsonDecoder) expect(kind, what string) {
	if d.kind != kind {
		d.Fail("Expected %s but found %s at character %d", what, d.kind, d.start+1)
	}
}

// value returns the value that begins with the current token.
func (d *jsonDecoder) value(depth int) lua.Value {
	switch d.kind {
	case tokenString, tokenNumber, tokenBoolean, tokenNull:
		return d.token
	case tokenObject:
		return d.table(depth, tokenObjectEnd, "comma or object end")
	}
	d.expect(tokenArray, "value")
	t := d.table(depth, tokenArrayEnd, "comma or array end")
	if d.markArrays == true {
		meta := d.NewTable()
		d.Set(meta, arrayField, true)
		d.SetMetatable(t, meta)
	}
	return t
}

func (d *jsonDecoder) table(depth int, end, afterItem string) *lua.Table {
	if depth > d.decodeDepth {
		d.Fail("Found too many nested data structures (%d) at character %d", depth, d.at)
	}
	d.Descend(1)
	defer d.Descend(-1)
	t := d.NewTable()
	d.next()
	if d.kind == end {
		return t
	}
	for n := 1; ; n++ {
		if end == tokenArrayEnd {
			d.SetAt(t, n, d.value(depth+1))
		} else {
			d.expect(tokenString, "object key string")
			key := d.token
			d.next()
			d.expect(tokenColon, "colon")
			d.next()
			d.Set(t, key, d.value(depth+1))
		}
		d.next()
		if d.kind == end {
			return t
		}
		d.expect(tokenComma, afterItem)
		d.next()
	}
}

func (d *jsonDecoder) next() {
	d.Spend(2)
	rest := d.data[d.at:]
	for rest != "" && (rest[0] == ' ' || rest[0] == '\n' || rest[0] == '\t' || rest[0] == '\r') {
		rest = rest[1:]
	}
	d.start = len(d.data) - len(rest)
	d.at = d.start + 1
	first := byteAt(rest, 0)
	switch punctuation := strings.IndexByte("{}[]:,\x00", first); {
	case punctuation >= 0:
		d.kind = [...]string{
			tokenObject, tokenObjectEnd, tokenArray, tokenArrayEnd, tokenColon, tokenComma, tokenEnd,
		}[punctuation]
	case first == '"':
		d.text()
	case strings.HasPrefix(rest, "true"):
		d.kind = tokenBoolean
		d.token = true
		d.at = d.start + len("true")
	case strings.HasPrefix(rest, "false"):
		d.kind = tokenBoolean
		d.token = false
		d.at = d.start + len("false")
	case strings.HasPrefix(rest, "null"):
		d.kind = tokenNull
		d.token = lua.Null{}
		d.at = d.start + len("null")
	default:
		d.number(rest)
	}
}

func (d *jsonDecoder) number(rest string) {
	f, length := d.ScanNumber(rest)
	digits := strings.TrimPrefix(rest, "-")
	strict := isDigit(byteAt(digits, 0)) &&
		(digits[0] != '0' || (!isDigit(byteAt(digits, 1)) && byteAt(digits, 1)|0x20 != 'x'))
	switch plain := rest[0] == '-' || isDigit(rest[0]); {
	case length > 0 && rest[0] != '.' && (strict || d.decodeInvalid == true):
		d.kind = tokenNumber
		d.token = f
		d.at = d.start + length
	case plain || (rest[0] == '+' && d.decodeInvalid == true):
		d.kind = "invalid number"
	default:
		d.kind = "invalid token"
	}
}

// text reads a string whose opening quote has been consumed.
func (d *jsonDecoder) text() {
	var unescaped *lua.Buffer
	for {
		from := d.at
		for d.at < len(d.data) && d.data[d.at] != '"' && d.data[d.at] != '\\' && d.data[d.at] != 0 {
			d.at++
		}
		plain := d.data[from:d.at]
		stop := byteAt(d.data, d.at)
		switch {
		case stop == 0:
			d.kind = "unexpected end of string"
			d.start = d.at
			return
		case stop == '"':
			if unescaped != nil {
				unescaped.Add(plain)
				plain = unescaped.String()
			}
			d.kind = tokenString
			d.token = plain
			d.at = d.at + 1
			return
		case unescaped == nil:
			unescaped = d.NewBuffer()
		}
		unescaped.Add(plain)
		if problem := d.escape(unescaped); problem != "" {
			d.kind = problem
			d.start = d.at
			return
		}
	}
}

func (d *jsonDecoder) escape(out *lua.Buffer) (problem string) {
	letter := byteAt(d.data, d.at+1)
	if short := strings.IndexByte(jsonEscapeLetters, letter); short >= 0 {
		out.AddByte(jsonEscapes[short])
		d.at += 2
		return ""
	}
	if letter != 'u' {
		return "invalid escape code"
	}
	const width = len(`\u0000`)
	unit := func(at int) rune {
		if at+width <= len(d.data) && strings.HasPrefix(d.data[at:], `\u`) {
			if n, err := strconv.ParseUint(d.data[at+2:at+width], 16, 16); err == nil {
				return rune(n)
			}
		}
		return -1
	}
	r := unit(d.at)
	length := width
	if utf16.IsSurrogate(r) {
		r = utf16.DecodeRune(r, unit(d.at+width))
		length = 2 * width
		if r == utf8.RuneError {
			r = -1
		}
	}
	if r < 0 {
		return "invalid unicode escape code"
	}
	out.Add(string(r))
	d.at += length
	return ""
}

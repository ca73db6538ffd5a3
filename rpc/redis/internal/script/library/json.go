package library

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// jsonSettings configure one instance of cjson. Unlike in Redis, a change lasts only until the script ends.
type jsonSettings struct {
	ready bool // ready is set once the other fields have been initialized.

	sparseRatio, sparseSafe, precision, encodeDepth, decodeDepth int
	// These switches hold true or false. The switch encodeInvalid may also hold "null".
	convertSparse, encodeInvalid, decodeInvalid, markArrays, keepBuffer lua.Value
}

// arrayField is the field of a metatable that makes a table an array, even if it is empty.
const arrayField = "__is_cjson_array"

// jsonLibrary is Lua CJSON 2.1.0. The function find returns the settings of this instance of the library.
func jsonLibrary(find func(*lua.Machine) *jsonSettings) fields {
	all := functions{"new": newJSONLibrary}
	// The numbers limit the arguments. A function with 0 needs exactly one argument.
	for name, arguments := range map[string]int{
		"encode": 0, "decode": 0, "encode_sparse_array": 3, "encode_max_depth": 1, "decode_max_depth": 1,
		"encode_number_precision": 1, "encode_keep_buffer": 1, "encode_invalid_numbers": 1,
		"decode_invalid_numbers": 1, "decode_array_with_array_mt": 1,
	} {
		all[name] = func(c lua.Call) []lua.Value {
			s := find(c.Machine)
			if !s.ready {
				*s = jsonSettings{true, 2, 10, 14, 1000, 1000, false, false, true, false, true}
			}
			if arguments == 0 {
				c.Check(len(c.Args) == 1, 1, "expected 1 argument")
			} else {
				c.Check(len(c.Args) <= arguments, arguments+1, "found too many arguments")
			}
			return s.call(c, name)
		}
	}
	return all.with(fields{"null": lua.Null{}, "_NAME": "cjson", "_VERSION": "2.1.0"})
}

// call runs the library's function with a name.
func (s *jsonSettings) call(c lua.Call, name string) []lua.Value {
	var result lua.Value
	switch name {
	case "encode":
		e := jsonEncoder{c, s, c.NewBuffer()}
		e.value(c.Args[0], 1)
		result = e.out.String()
	case "decode":
		result = decodeJSON(c, s)
	case "encode_sparse_array":
		return c.Return(setSwitch(c, &s.convertSparse, false),
			setNumber(c, 2, &s.sparseRatio, 0, math.MaxInt32), setNumber(c, 3, &s.sparseSafe, 0, math.MaxInt32))
	case "encode_max_depth":
		result = setNumber(c, 1, &s.encodeDepth, 1, math.MaxInt32)
	case "decode_max_depth":
		result = setNumber(c, 1, &s.decodeDepth, 1, math.MaxInt32)
	case "encode_number_precision":
		result = setNumber(c, 1, &s.precision, 1, 14)
	case "encode_keep_buffer":
		result = setSwitch(c, &s.keepBuffer, false)
	case "encode_invalid_numbers":
		result = setSwitch(c, &s.encodeInvalid, true)
	case "decode_invalid_numbers":
		result = setSwitch(c, &s.decodeInvalid, false)
	case "decode_array_with_array_mt":
		result = setSwitch(c, &s.markArrays, false)
	}
	return c.Return(result)
}

func newJSONLibrary(c lua.Call) []lua.Value {
	const instanceBytes, instanceSteps = 8 << 10, 1000
	c.Allocate(instanceBytes)
	c.Spend(instanceSteps)
	settings := new(jsonSettings)
	instance := c.NewTable()
	for name, v := range c.Pairs(lua.Frozen(jsonLibrary(func(*lua.Machine) *jsonSettings { return settings }))) {
		c.Set(instance, name, v)
	}
	return c.Return(instance)
}

// setNumber changes a setting if argument n is present, and returns the setting's value.
func setNumber(c lua.Call, n int, setting *int, lowest, highest int) lua.Value {
	v := c.IntOr(n, *setting)
	if v < lowest || v > highest {
		c.Check(false, 1, fmt.Sprintf("expected integer between %d and %d", lowest, highest))
	}
	*setting = v
	return float64(v)
}

// setSwitch changes an on/off setting of cjson if the first argument is present, and returns the setting's value.
func setSwitch(c lua.Call, setting *lua.Value, mayBeNull bool) lua.Value {
	switch v := c.Arg(1); v {
	case nil:
	case true, "on":
		*setting = true
	case false, "off":
		*setting = false
	default:
		name := c.String(1)
		c.Check(mayBeNull && name == "null", 1, "invalid option '"+name[:min(len(name), 80)]+"'")
		*setting = v
	}
	return *setting
}

type jsonEncoder struct {
	lua.Call
	*jsonSettings
	out *lua.Buffer
}

func (e *jsonEncoder) reject(v lua.Value, why string) {
	e.Fail("Cannot serialise %s: %s", lua.TypeName(v), why)
}

func (e *jsonEncoder) value(v lua.Value, depth int) {
	switch v := v.(type) {
	case nil, lua.Null:
		e.out.Add("null")
	case bool:
		e.out.Add(strconv.FormatBool(v))
	case float64:
		e.number(v)
	case string:
		e.text(v)
	case *lua.Table:
		if depth > e.encodeDepth {
			e.Fail("Cannot serialise, excessive nesting (%d)", depth)
		}
		e.Descend(2)
		e.table(v, depth)
		e.Descend(-2)
	default:
		e.reject(v, "type not supported")
	}
}

func (e *jsonEncoder) number(f float64) {
	e.Spend(6)
	switch {
	case !math.IsNaN(f) && !math.IsInf(f, 0):
	case e.encodeInvalid == false:
		e.reject(f, "must not be NaN or Inf")
	case e.encodeInvalid == "null":
		e.out.Add("null")
		return
	case math.IsNaN(f):
		f = math.Abs(f)
	}
	e.out.Add(lua.FormatNumber(f, e.precision))
}

// jsonEscapes are the bytes that have a short escape. jsonEscapeLetters has the escape's letter at the same index.
const (
	jsonEscapes       = "\"\\/\b\f\n\r\t"
	jsonEscapeLetters = `"\/bfnrt`
)

func (e *jsonEncoder) text(s string) {
	const hex = "0123456789abcdef"
	e.Spend(len(s) / 8)
	e.out.AddByte('"')
	copied := 0
	for i := range len(s) {
		b := s[i]
		if b >= ' ' && b != '"' && b != '\\' && b != '/' && b != 0x7f {
			continue
		}
		e.out.Add(s[copied:i])
		copied = i + 1
		if short := strings.IndexByte(jsonEscapes, b); short >= 0 {
			e.out.AddByte('\\', jsonEscapeLetters[short])
		} else {
			e.out.AddByte('\\', 'u', '0', '0', hex[b>>4], hex[b&15])
		}
	}
	e.out.Add(s[copied:])
	e.out.AddByte('"')
}

// arrayLength returns the length of a table, and whether the table is encoded as an array.
func (e *jsonEncoder) arrayLength(t *lua.Table) (int, bool) {
	if lua.IsTrue(e.Metafield(t, arrayField)) {
		return e.Len(t), true
	}
	count, highest, isList := shape(e.Machine, t)
	sparse := isList && e.sparseRatio > 0 && highest > count*e.sparseRatio && highest > e.sparseSafe
	if sparse && e.convertSparse == false {
		e.reject(t, "excessively sparse array")
	}
	return highest, isList && !sparse && count > 0
}

func (e *jsonEncoder) table(t *lua.Table, depth int) {
	if length, isArray := e.arrayLength(t); isArray {
		e.out.AddByte('[')
		for i := range length {
			if i > 0 {
				e.out.AddByte(',')
			}
			e.value(e.At(t, i+1), depth+1)
		}
		e.out.AddByte(']')
		return
	}
	e.out.AddByte('{')
	separator := ""
	for key, v := range e.Pairs(t) {
		e.out.Add(separator)
		separator = ","
		switch key := key.(type) {
		case string:
			e.text(key)
		case float64:
			e.out.AddByte('"')
			e.number(key)
			e.out.AddByte('"')
		default:
			e.reject(key, "table key must be a number or string")
		}
		e.out.AddByte(':')
		e.value(v, depth+1)
	}
	e.out.AddByte('}')
}

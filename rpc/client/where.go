package client

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// Where maps each field to the value that it must have, or to a Where with the operators =, !=, <, <=, >, >=, in,
// not_in, starts_with, ends_with, contains and some. All must hold. Values are encoded as by package encoding/json, so
// a time.Time or a json.Number is exact. For in and not_in, a nil slice is an empty list.
//
//	Where{"status": Where{"in": []string{"open", "paid"}}, "placed": Where{"<": yesterday}}
//
// A field is a path such as address.city, or tags[] or items[].sku for any element of an array. With [nocase] at its
// end, it ignores case. The operator some needs one element that meets a whole Where, in which the field "" is the
// element itself:
//
//	Where{"items": Where{"some": Where{"sku": "fig", "count": 2}}}
//	Where{"scores": Where{"some": Where{"": Where{">": 3, "<": 9}}}}
//
// Only a Where holds operators. Any other value that encodes as an object is refused, because it may come from a
// request. So is a value that encodes as null, such as a nil pointer. Where{"=": nil} matches every key whose field is
// null or missing.
type Where map[string]any

// AnyOf holds if one of the alternatives does, and so never if there are none. An alternative must not be empty.
func AnyOf(alternatives ...Where) Where { return (&compound{any: true, parts: alternatives}).where() }

// AllOf holds if all parts do. It joins the results of AnyOf with each other, and with conditions on fields.
func AllOf(parts ...Where) Where { return (&compound{parts: parts}).where() }

// RawWhere returns the conditions of a JSON list as the HTTP API takes it, such as [["cents", "<", 100]].
// Whoever writes the list chooses the fields and the operators, so it must not come from a visitor.
func RawWhere(list json.RawMessage) Where { return (&compound{isRaw: true, raw: list}).where() }

// compound is a member of a Where that is no condition on a field. No decoded value can have this type.
type compound struct {
	any, isRaw bool
	parts      []Where
	raw        json.RawMessage
}

// where gives the member a name of its own, so that maps.Copy joins two of them, and does not lose one.
func (c *compound) where() Where { return Where{fmt.Sprintf("[%p]", c): c} }

// plainName matches the names that a path need not quote.
var plainName = regexp.MustCompile(`^[\pL_][\pL\pN_]*$`)

// Path returns the field that has these names, from the outermost object inwards. A name may be any text, such as a
// visitor's: Path("votes", "ada@example.com") is votes["ada@example.com"].
func Path(names ...string) string {
	var path strings.Builder
	for i, name := range names {
		switch {
		case !utf8.ValidString(name):
			// JSON would replace the bytes, and so give several names one path. Coordinators refuse this one.
			path.WriteString("[invalid UTF-8]")
		case !plainName.MatchString(name) || slices.Contains(operators, name):
			quoted, _ := encodeUnescaped(name) // Every string can be encoded.
			fmt.Fprintf(&path, "[%s]", quoted)
		case i > 0:
			path.WriteString("." + name)
		default:
			path.WriteString(name)
		}
	}
	return path.String()
}

var operators = strings.Fields("= != < <= > >= in not_in starts_with ends_with contains some")

// maxWhereDepth ends the encoding of a Where that contains itself. Coordinators allow far fewer levels.
const maxWhereDepth = 100

// encode returns the conditions as a JSON list, or "" if there are none. An error names the field, but not the value.
func (w Where) encode() (string, *Error) {
	conditions, err := w.conditions(0)
	if err != nil {
		return "", invalid(false, "Where: "+err.Error())
	}
	if len(conditions) == 0 {
		return "", nil
	}
	return jsonList(conditions...), nil
}

func jsonList(members ...string) string { return "[" + strings.Join(members, ",") + "]" }

// conditions returns the members of the JSON list. They are sorted, because cursors and idempotency keys need equal
// texts for equal conditions.
func (w Where) conditions(depth int) (all []string, _ error) {
	if depth > maxWhereDepth {
		return nil, fmt.Errorf("it has over %d levels, want fewer", maxWhereDepth)
	}
	for field, member := range w {
		conditions, err := conditionsOn(field, member, depth+1)
		if err != nil {
			return nil, err
		}
		all = append(all, conditions...)
	}
	slices.Sort(all)
	return all, nil
}

// conditionsOn encodes one member of a Where.
func conditionsOn(field string, member any, depth int) (all []string, _ error) {
	if c, ok := member.(*compound); ok {
		return c.conditions(depth)
	}
	tests, isWhere := member.(Where)
	if !isWhere || tests == nil {
		condition, err := equality(field, member)
		return []string{condition}, err
	}
	if len(tests) == 0 {
		return nil, fmt.Errorf(`the field %q has no condition, want a value, or one like client.Where{">": 5}`, field)
	}

	for operator, operand := range tests {
		condition, err := comparison(field, operator, operand, depth)
		if err != nil {
			return nil, err
		}
		all = append(all, condition)
	}
	return all, nil
}

// equality encodes a field with a bare value, which may come from a request.
func equality(field string, value any) (string, error) {
	encoded, err := encodeOperand(field, "=", value)
	switch {
	case err != nil:
		return "", err
	case encoded[0] == '{':
		return "", fmt.Errorf(`the field %q has an object of the type %T, `+
			`want a plain value, or operators as in client.Where{">=": 5000}`, field, value)
	case string(encoded) == "null":
		// A request without a token would otherwise find every user who has none.
		return "", fmt.Errorf(`the field %q has nil, `+
			`want a value, or client.Where{"=": nil} for a field that is null or missing`, field)
	}
	return encodeCondition(field, "=", encoded)
}

// comparison encodes a field with an operator that the program has written.
func comparison(field, operator string, operand any, depth int) (string, error) {
	if operator != "some" {
		encoded, err := encodeOperand(field, operator, operand)
		if err != nil {
			return "", err
		}
		return encodeCondition(field, operator, encoded, "nullable")
	}

	element, _ := operand.(Where)
	for name := range element {
		// As a field, the operator would match nothing without any error.
		if slices.Contains(operators, name) {
			return "", fmt.Errorf(`"some" of the field %q has the field %q, want client.Where{"": client.Where{%[2]q: `+
				`…}} for the element itself, or client.Path(%[2]q) for a member with that name`, field, name)
		}
	}
	conditions, err := element.conditions(depth)
	if err != nil {
		return "", err
	}
	if len(conditions) == 0 {
		return "", fmt.Errorf(`"some" of the field %q has no condition, want a client.Where with at least one`, field)
	}
	return encodeCondition(field, operator, json.RawMessage(jsonList(conditions...)))
}

func encodeOperand(field, operator string, value any) (json.RawMessage, error) {
	isList := operator == "in" || operator == "not_in"
	encoded, err := jsonv2.Marshal(value, json.DefaultOptionsV1(),
		jsontext.AllowInvalidUTF8(false),             // A replacement character would match other text.
		jsonv2.FormatNilSliceAsNull(!isList),         // A list to which nothing was appended is empty.
		json.FormatBytesWithLegacySemantics(!isList), // A list of a named uint8, such as a status, is no base64.
	)
	if err != nil {
		return nil, fmt.Errorf("the field %q is no JSON: %w", field, err)
	}
	return encoded, nil
}

func encodeCondition(members ...any) (string, error) {
	encoded, err := encodeUnescaped(members)
	return string(encoded), err
}

func (c *compound) conditions(depth int) (all []string, _ error) {
	if c.isRaw {
		var members []json.RawMessage
		if err := json.Unmarshal(c.raw, &members); err != nil {
			return nil, fmt.Errorf("the conditions are no JSON list: %w", err)
		}
		for _, member := range members {
			all = append(all, string(member))
		}
		return all, nil
	}

	for i, part := range c.parts {
		conditions, err := part.conditions(depth)
		switch {
		case err != nil:
			return nil, err
		case !c.any:
			all = append(all, conditions...)
		case len(conditions) == 0:
			return nil, fmt.Errorf("alternative %d of AnyOf is empty, and would match every key; want a condition", i+1)
		default:
			all = append(all, jsonList(conditions...))
		}
	}
	if c.any {
		return []string{`{"or":` + jsonList(all...) + "}"}, nil
	}
	return all, nil
}

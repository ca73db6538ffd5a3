package patch_test

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
	"github.com/pairdb/coordinator/ops/test/support/fakemeter"
	"github.com/pairdb/coordinator/rpc/entry/patch"
)

const format = coord.NewestTermFormat

func apply(t *testing.T, document, text string) (string, patch.Sums, error) {
	t.Helper()
	p, err := patch.Parse(text, format)
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	changed, sums, err := p.Apply([]byte(document), nil)
	return string(changed), sums, err
}

// edit is a document, a patch, and the exact result.
type edit struct{ document, patch, want string }

func expect(t *testing.T, edits ...edit) {
	t.Helper()
	for _, e := range edits {
		if got, _, err := apply(t, e.document, e.patch); got != e.want || err != nil {
			t.Errorf("%s with %s is\n%s, %v, want\n%s", e.document, e.patch, got, err, e.want)
		}
	}
}

func TestSumsAreExact(t *testing.T) {
	for _, c := range []struct{ old, delta, want string }{
		{"1798761600123456789", "1", "1798761600123456790"},
		{"9223372036854775807", "1", "9223372036854775808"},
		{"5", "1", "6"},
		{"0.1", "0.2", "0.3"},
		{"1.10", "1", "2.10"},
		{"1e2", "1e2", "200"},
		{"1e2", "-1e2", "0"},
		{"-0", "-0", "0"},
		{"1", "-1.50", "-0.50"},
		{"1e-3", "0", "0.001"},
		{"null", "7", "7"},
	} {
		got, sums, err := apply(t, `{"n":`+c.old+`}`, `{"add":{"n":`+c.delta+`}}`)
		if got != `{"n":`+c.want+`}` || !maps.Equal(sums, patch.Sums{"n": c.want}) {
			t.Errorf("%s + %s gives %s and %v, %v; want %s", c.old, c.delta, got, sums, err, c.want)
		}
	}
}

func TestUntouchedMembersKeepTheirBytes(t *testing.T) {
	const rest = `"a":9007199254740993, "b" : 0.1234567890123456789012345,"c":[1.10,1e400,-0],"\u0064":"<\u00e9\ud800"`
	expect(t,
		edit{`{` + rest + `}`, `{"set":{"z":1}}`, `{` + rest + `,"z":1}`},
		edit{` {"z" : 1 ,` + rest + " }\n", `{"add":{"z":1}}`, ` {"z" : 2 ,` + rest + " }\n"},
		edit{`{"z":{"y":1,` + rest + `}}`, `{"remove":["z.y"]}`, `{"z":{` + rest + `}}`},
	)
}

func TestRemovalTakesOneComma(t *testing.T) {
	const indented = "{\n  \"a\": 1,\n  \"b\": 2,\n  \"c\": 3\n}"
	expect(t,
		edit{indented, `{"remove":["a"]}`, "{\n  \"b\": 2,\n  \"c\": 3\n}"},
		edit{indented, `{"remove":["b"]}`, "{\n  \"a\": 1,\n  \"c\": 3\n}"},
		edit{indented, `{"remove":["c","a"]}`, "{\n  \"b\": 2\n}"},
		edit{indented, `{"remove":["a","b"],"add":{"c":1}}`, "{\n  \"c\": 4\n}"},
		edit{`{"a":1,"b":2}`, `{"remove":["a","b"],"set":{"c":3}}`, `{"c":3}`},
	)
}

func TestOrderOfEditsDoesNotMatter(t *testing.T) {
	expect(t,
		edit{`{"coupon":"x","price":1}`, `{"set":{"price":2},"remove":["coupon"]}`, `{"price":2}`},
		edit{`{"coupon":"x","price":1}`, `{"remove":["coupon"],"set":{"price":2}}`, `{"price":2}`},
		edit{`{"z":0}`, `{"set":{"c":1,"a":2},"add":{"b":3}}`, `{"z":0,"a":2,"b":3,"c":1}`},
		edit{`{"z":0}`, `{"add":{"b":3},"set":{"a":2,"c":1}}`, `{"z":0,"a":2,"b":3,"c":1}`},
	)
}

func TestMissingAndNullFieldsAreCreated(t *testing.T) {
	const edits = `{"set":{"a.b.c":1},"add":{"a.n":2},"append":{"tags":"go"}}`
	const want = `{"a":{"b":{"c":1},"n":2},"tags":["go"]}`
	expect(t, edit{`{}`, edits, want}, edit{`{"a":null,"tags":null}`, edits, want}, edit{`{"a":{}}`, edits, want})
}

func TestRemovingAMissingFieldCreatesNothing(t *testing.T) {
	expect(t,
		edit{`{"a":1}`, `{"remove":["b","c.d.e"]}`, `{"a":1}`},
		edit{`{"a":null}`, `{"remove":["a.b"]}`, `{"a":null}`},
		edit{`{}`, `{"remove":["a.b.c"],"set":{"a.d":1}}`, `{"a":{"d":1}}`},
	)
}

func TestOnlyTheLastOfRepeatedNamesRemains(t *testing.T) {
	expect(t,
		edit{`{"a":1,"a":2}`, `{"remove":["a"]}`, `{}`},
		edit{`{"\u0061":1}`, `{"set":{"a":2}}`, `{"\u0061":2}`},
		edit{`{"a":"x","b":1,"b":1,"a":2}`, `{"add":{"a":1}}`, `{"b":1,"b":1,"a":3}`},
		edit{`{"a":{"x":1},"a":{"y":2}}`, `{"set":{"a.z":3}}`, `{"a":{"y":2,"z":3}}`},
	)
}

func TestValuesAreStoredAsTheyAre(t *testing.T) {
	expect(t,
		edit{`{}`, `{"set":{"rows":[{"x":null}]}}`, `{"rows":[{"x":null}]}`},
		edit{`{"a":1}`, `{"set":{"a":null}}`, `{"a":null}`},
		edit{`{"a":{"x":1}}`, `{"set":{"a":{"y": 1.0}}}`, `{"a":{"y": 1.0}}`},
		edit{`{"a":[1 ],"b":[ ]}`, `{"append":{"a":[2],"b":null}}`, `{"a":[1,[2] ],"b":[null ]}`},
		edit{`{"0":1}`, `{"set":{"1":5}}`, `{"0":1,"1":5}`},
		edit{`{}`, `{"set":{"<\"é":1}}`, `{"<\"é":1}`},
	)
}

func TestQuotedNamesMayHaveDots(t *testing.T) {
	expect(t,
		edit{`{"v":{"a@b.c":5}}`, `{"add":{"v[\"a@b.c\"]":1}}`, `{"v":{"a@b.c":6}}`},
		edit{`{"a.b":1,"a":{"b":2}}`, `{"remove":["[\"a.b\"]"]}`, `{"a":{"b":2}}`},
		edit{`{"a.b":1,"a":{"b":2}}`, `{"remove":["a[\"b\"]"]}`, `{"a.b":1,"a":{}}`},
		edit{`{"a.c":1}`, `{"set":{"a.b":2,"[\"[]\"][\"\"]":3}}`, `{"a.c":1,"[]":{"":3},"a":{"b":2}}`},
	)
}

func TestAPatchDropsAByteOrderMark(t *testing.T) {
	expect(t, edit{"\uFEFF" + `{"a":1}`, `{"where":[["a","=",1]],"add":{"a":1}}`, `{"a":2}`})
}

func TestWhereIsThatOfQueries(t *testing.T) {
	expect(t, edit{
		`{"left":1.0,"tags":["a"]}`, `{"where":[["left",">",0],{"or":[[["tags[]","=","a"]]]}],"add":{"left":-1}}`,
		`{"left":0.0,"tags":["a"]}`,
	})
}

func TestRefusalsNameTheFieldButNoValue(t *testing.T) {
	repeated := "{" + strings.Repeat(`"a":77,`, 20_000) + `"a":77}`
	for _, c := range []struct {
		document, patch string
		kind            error
		text            string
	}{
		{`{"a":77}`, `{"where":[["a","<",77]],"set":{"b":1}}`, patch.ErrUnmet, `"a" does not meet the condition "<"`},
		{`{"a":77}`, `{"where":[{"or":[[["a","<",77]]]}]}`, patch.ErrUnmet, `no alternative of an "or"`},
		{`{"a":{"b.c":77}}`, `{"remove":["a.b.c"]}`, patch.ErrWrongType, `remove "a.b.c": the object has a member`},
		{`{"a.b":{"c":77},"a":{}}`, `{"add":{"a.b.c":1}}`, patch.ErrWrongType, `want that name in quotes`},
		{`{"a":"77"}`, `{"add":{"a":1}}`, patch.ErrWrongType, `add "a": the field "a" is a text, want a number`},
		{`{"a":77}`, `{"set":{"a.b":1}}`, patch.ErrWrongType, `set "a.b": the field "a" is a number, want an object`},
		{`{"a":[77]}`, `{"set":{"a.0":1}}`, patch.ErrWrongType, `"a" is an array, want an object`},
		{`{"a":[77]}`, `{"remove":["a.0"]}`, patch.ErrWrongType, `"a" is an array, want an object`},
		{`{"a":{"b":true}}`, `{"append":{"a.b":1}}`, patch.ErrWrongType, `"a.b" is a boolean, want an array`},
		{`[77]`, `{"set":{"a":1}}`, patch.ErrWrongType, "no JSON object"},
		{`{"a":77} x`, `{"set":{"a":1}}`, patch.ErrWrongType, "no JSON object"},
		{`{"a":77`, `{"set":{"a":1}}`, patch.ErrWrongType, "no JSON object"},
		{``, `{"set":{"a":1}}`, patch.ErrWrongType, "no JSON object"},
		{repeated, `{"set":{"a":1}}`, patch.ErrWrongType, `"a" thousands of times`},
		{`{"a":77e5000}`, `{"add":{"a":1}}`, patch.ErrOutsized, `the field "a" is an outsized number`},
		{`{"a":0e-7700}`, `{"add":{"a":1}}`, patch.ErrOutsized, `the field "a" is an outsized number`},
		{`{"a":77e200}`, `{"add":{"a":1}}`, patch.ErrOutsized, `the sum for the field "a" is an outsized number`},
	} {
		_, _, err := apply(t, c.document, c.patch)
		if !errors.Is(err, c.kind) || !strings.Contains(err.Error(), c.text) || strings.Contains(err.Error(), "77") {
			t.Errorf("%.40s with %s: %v; want %v: %s", c.document, c.patch, err, c.kind, c.text)
		}
	}
}

func TestMalformedPatchesShowARightForm(t *testing.T) {
	var many []string
	for i := range patch.MaxEdits + 1 {
		many = append(many, fmt.Sprintf(`"f%d"`, i))
	}
	deep := strings.Repeat("[", 1001) + strings.Repeat("]", 1001)
	for text, want := range map[string]string{
		``:                                  `want one such as {"set"`,
		`{"set":{"a":1}`:                    `no valid JSON object`,
		`{"views":1}`:                       `unknown part "views", want where, initial, or edits as in {"set"`,
		`{"set":{"a":1},"set":{"b":1}}`:     `has "set" twice`,
		`{"set":["a"]}`:                     `set is no object, want one that maps fields`,
		`{"remove":"a"}`:                    `want one as in {"remove": [`,
		`{"remove":[1]}`:                    `want one as in {"remove": [`,
		`{"add":{"a":"1"}}`:                 `add: the value for the field "a" is no number, want one as in {"add"`,
		`{"add":{"a":1e5000}}`:              `the field "a" is an outsized number`,
		`{"set":{"a[0]":1}}`:                `"a[0]" names elements of an array, want a whole field`,
		`{"append":{"tags[]":1}}`:           `as in {"append": {"tags": "go"}}`,
		`{"set":{"a[nocase]":1}}`:           `only in where`,
		`{"remove":["a.b","a[\"b\"]"]}`:     `overlaps remove "a.b"`,
		`{"set":{"a..b":1}}`:                `set: the field "a..b" is malformed`,
		`{"set":{"a":1,"a":2}}`:             `set "a" overlaps set "a"`,
		`{"set":{"a":1},"add":{"a.b":2}}`:   `add "a.b" overlaps set "a"`,
		`{"add":{"a.b":2},"remove":["a"]}`:  `remove "a" overlaps add "a.b"`,
		`{"where":null,"set":{"a":1}}`:      `where is no valid JSON list`,
		`{"where":{"a":[1]},"set":{"a":1}}`: `where: the condition "=" of the field "a"`,

		`{"remove":[` + strings.Join(many, ",") + `]}`: `too many edits, want at most 64`,
		`{"set":{"a":` + deep + `}}`:                   `"a" is nested too deeply`,
	} {
		_, err := patch.Parse(text, format)
		if !errors.Is(err, coord.ErrInvalidRequest) || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60s: %v; want %s", text, err, want)
		}
	}
}

func TestEachFurtherConditionSpendsItsField(t *testing.T) {
	array := "[" + strings.Repeat("1,", coord.CheapBytes) + "1]"
	p, _ := patch.Parse(`{"where":[["a[]","!=",2],["a[]",">",0],["a[]","<",2]],"set":{"b":1}}`, format)
	meter := new(fakemeter.Meter)
	budget := coord.Budget{Meter: meter, Deadline: time.Now().Add(time.Hour), AwaitCPUSlot: func() error { return nil }}
	_, _, err := p.Apply([]byte(`{"a":`+array+`}`), &budget)
	if err != nil || meter.Bytes.Load() != int64(2*len(array)-len(`{"a":}`)) {
		t.Errorf("three conditions on %d bytes cost %d, %v", len(array), meter.Bytes.Load(), err)
	}
}

// FuzzApply checks that a result is a document, and that the members which no edit names keep their bytes and order.
func FuzzApply(f *testing.F) {
	f.Add(`{"a": 1, "b": {"c": [1.10], "d": null}, "a": 2}`, `{"add":{"a":0.5},"append":{"b.c":1},"remove":["b.d"]}`)
	f.Add(` { "\u0061" : "x" , "z":-0 } `, `{"where":{"z":0},"set":{"n.m":{"k":null}},"remove":["a"]}`)
	f.Fuzz(func(t *testing.T, document, text string) {
		p, err := patch.Parse(text, format)
		if err != nil {
			return
		}
		changed, _, err := p.Apply([]byte(document), nil)
		if err != nil || changed == nil || strings.Contains(text, `[\"`) { // The model below knows no quoted names.
			return
		}
		if !json.Valid(changed) || !new(term.Document).Read(changed, nil) {
			t.Fatalf("the result %q is no JSON object", changed)
		}
		edited := editedPaths(t, text)
		before := untouched(term.SkipMark([]byte(document), format), "", edited)
		if after := untouched(changed, "", edited); !slices.Equal(before, after) {
			t.Fatalf("the untouched members were %q, and are %q", before, after)
		}
	})
}

func editedPaths(t *testing.T, text string) (paths []string) {
	var parts struct {
		Set, Add, Append map[string]json.RawMessage
		Remove           []string
	}
	if err := json.Unmarshal([]byte(text), &parts); err != nil {
		t.Fatalf("the accepted patch does not decode: %v", err)
	}
	for _, edits := range []map[string]json.RawMessage{parts.Set, parts.Add, parts.Append} {
		paths = slices.AppendSeq(paths, maps.Keys(edits))
	}
	return append(paths, parts.Remove...)
}

// untouched returns the text of each member of an object, at any depth, that lies on none of the edited paths.
func untouched(object jsontext.Value, parent string, edited []string) (members []string) {
	if object.Kind() != '{' {
		return nil
	}
	d := jsontext.NewDecoder(bytes.NewBuffer(bytes.Clone(object)),
		jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	_, _ = d.ReadToken()
	inner := map[string][]string{} // Of repeated names on a path, the last counts.
	for d.PeekKind() != '}' {
		quoted, _ := d.ReadValue()
		quoted = quoted.Clone()
		value, _ := d.ReadValue()
		name := string(term.Unquote(quoted))
		path := parent + name
		isAbove := func(edit string) bool { return strings.HasPrefix(edit, path+".") }
		switch canBeNamed := !strings.Contains(name, "."); {
		case canBeNamed && slices.Contains(edited, path):
		case canBeNamed && slices.ContainsFunc(edited, isAbove):
			inner[path] = untouched(value, path+".", edited)
		default:
			members = append(members, fmt.Sprintf("%s%s:%s", parent, []byte(quoted), []byte(value)))
		}
	}
	for _, path := range slices.Sorted(maps.Keys(inner)) {
		members = append(members, inner[path]...)
	}
	return members
}

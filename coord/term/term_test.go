package term

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

const newest = coord.NewestTermFormat

// termOf returns the term of a JSON value, as a field of a document.
func termOf(value string) (term string, ok bool) {
	var d Document
	if !d.Read([]byte(`{"a":`+value+`}`), []string{"a"}) {
		return "", false
	}
	return d.Join([]string{"a"}), true
}

// Terms are stored, and nodes of different releases compare them. A change here needs a new coord.TermFormat.
func TestTermsAreFrozen(t *testing.T) {
	text := func(s string) string { return "04" + hex.EncodeToString([]byte(s)) + "0001" }
	nested := func(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }
	for value, want := range map[string]string{
		`null`: "01", `false`: "0200", `true`: "0201", `[1]`: "05", `{}`: "05",

		`0`: "0301", `-0.0e99999999999999999999`: "0301",
		`1`: "030203e73100", `1.0`: "030203e73100", `0.01E+2`: "030203e73100",
		`-12.5`: "0300fc17cecdcaff", `1e999`: "030207ce3100", `1e-999`: "030200003100",
		`10e999`: "05", `0.1e-999`: "05", `1e99999999999999999999`: "05",
		strings.Repeat("1", 100): "0302044a" + strings.Repeat("31", 100) + "00",
		strings.Repeat("1", 101): "05",

		`""`: text(""), `"\u00e9\/"`: text("é/"), `"a\u0000"`: text("a\x00\x03"),
		`"\ud83d\ude00"`: text("\U0001F600"), `"\ud83dx"`: text("\ufffdx"), `"\ud83d"`: text("\ufffd"),
		`"\ude00\u0041"`: text("\ufffdA"), "\"a\xff\"": text("a\ufffd"), "\"a\xe2\"": text("a\ufffd"),
		`"` + strings.Repeat("a", 257) + `"`: "04" + strings.Repeat("61", 256) + "0002" +
			"e8d95cc2b4bc198c54b40bd214df958afb65f5e73d2c2eafe0593cf5c635c1f0",

		`"2026-05-01T12:00:00Z"`:            text("2026-05-01T12:00:00.000000000Z"),
		`"2026-05-01T01:00:00.5+02:30"`:     text("2026-04-30T22:30:00.500000000Z"),
		`"2026-05-01T12:00:00.1234567899Z"`: text("2026-05-01T12:00:00.123456789Z"),

		nested(9_999): "05", nested(10_000): "",
	} {
		if got, _ := termOf(value); hex.EncodeToString([]byte(got)) != want {
			t.Errorf("%.40s has the term %x, want %s", value, got, want)
		}
	}

	for _, noTime := range []string{
		"2026-05-01T12:00:00", "2026-05-01 12:00:00Z", "2026-05-01t12:00:00z", "2026-05-01T12:00:00,5Z",
		"2026-05-01T1:00:00Z", "2026-02-30T12:00:00Z", "2016-12-31T23:59:60Z", "2026-05-01T12:00:00+24:00",
		"2026-05-01T12:00:00+01:60", "9999-12-31T23:00:00-02:00", "0000-01-01T00:00:00+01:00", "2026-05-01T12:00:00.Z",
	} {
		if got, _ := termOf(strconv.Quote(noTime)); hex.EncodeToString([]byte(got)) != text(noTime) {
			t.Errorf("%s has the term %q", noTime, got)
		}
	}

	x := coord.Index{Tenants: "*", Prefix: "order/", Fields: []string{"status", "placed"}}
	if x.ID() != 0xdbe26f48379e6722 {
		t.Errorf("the id of an index is %#x", x.ID())
	}
}

// reference is a value as encoding/json and math/big see it.
type reference struct {
	rank   int
	number big.Rat
	text   string
}

// referenceOf returns false for invalid JSON, and for the values with rules of their own, which TestTermsAreFrozen has.
func referenceOf(value string) (r *reference, ok bool) {
	decoder := json.NewDecoder(strings.NewReader(value))
	decoder.UseNumber()
	var decoded any
	if len(value) > 80 || !json.Valid([]byte(value)) || decoder.Decode(&decoded) != nil {
		return nil, false
	}
	switch v := decoded.(type) {
	case nil:
		return &reference{}, true
	case bool:
		return &reference{rank: 1, text: strconv.FormatBool(v)}, true
	case json.Number:
		r = &reference{rank: 2}
		if _, exponent, _ := strings.Cut(strings.ToLower(v.String()), "e"); len(strings.Trim(exponent, "+-")) <= 2 {
			_, ok = r.number.SetString(v.String())
		}
		return r, ok
	case string:
		_, err := time.Parse(time.RFC3339, v)
		return &reference{rank: 3, text: v}, err != nil
	}
	return &reference{rank: 4}, true
}

func checkOrder(t *testing.T, a, b string) {
	x, okA := referenceOf(a)
	y, okB := referenceOf(b)
	if !okA || !okB {
		return
	}
	want := cmp.Or(cmp.Compare(x.rank, y.rank), x.number.Cmp(&y.number), cmp.Compare(x.text, y.text))
	first, _ := termOf(a)
	second, _ := termOf(b)
	if first == "" || cmp.Compare(first, second) != want || (want != 0 && strings.HasPrefix(first, second)) {
		t.Fatalf("%s and %s have the terms %x and %x, want the order %d, and no prefix", a, b, first, second, want)
	}
}

func FuzzTermsKeepTheOrder(f *testing.F) {
	f.Add(`9007199254740992`, `9007199254740993`)
	f.Add(`-1.5e3`, `-1500.01`)
	f.Add(`"a\u0000"`, `"a\ud800"`)
	f.Add(`true`, `{"a":[null]}`)
	f.Fuzz(checkOrder)
}

func TestRandomTermsKeepTheOrder(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	pick := func(choices ...string) string { return choices[r.IntN(len(choices))] }
	letter := func() string {
		return pick("", "a", "B", `\u0000`, `\u0001`, "é", `\u00e9`, `\ud83d`, `\ude00`, "\xff")
	}
	value := func() string {
		number := pick("", "-") + pick("0", "1", "10", "12", "9", "9007199254740993") +
			pick("", ".0", ".01", ".1", ".12", ".20") + pick("", "e0", "e1", "E-1", "e+2", "e-20")
		return pick(number, number, `"`+letter()+letter()+letter()+`"`, pick("null", "true", "false", "[]"))
	}
	for range 20_000 {
		checkOrder(t, value(), value())
	}
}

func TestFilterMatches(t *testing.T) {
	long := strings.Repeat("a", 300)
	for _, c := range []struct {
		where   string
		yes, no []string
	}{
		{``, []string{` {} `, "{\"\xff\":\"\\ud800\"}"}, []string{``, `[]`, `1`, `{`, `{}{}`, `{"a":1,}`, `{"b":01}`}},
		{`{"a":1}`, []string{`{"a" : 1.0}`, `{"\u0061":1}`, `{"a":2,"a":1}`}, []string{`{"a":"1"}`, `{"a":[1]}`}},
		{`[["a","=",null,"nullable"]]`, []string{`{}`, `{"a":null}`, `{"b":{"a":1}}`}, ofA(`0`, `{}`)},
		{`[["a","!=",1]]`, []string{`{}`, `{"a":true}`, `{"a":[1]}`}, []string{`{"a":1}`, `2`}},
		{`[["a",">",-1],["a","<=",2]]`, ofA(`-0.9`, `2`), ofA(`-1`, `2.01`, `"0"`)},
		{`[["a",">=",false]]`, []string{`{"a":false}`, `{"a":true}`}, []string{`{}`, `{"a":1}`}},
		{`[["a","in",[1,null,"x"],"nullable"]]`, []string{`{}`, `{"a":"x"}`}, []string{`{"a":"xy"}`, `{"a":11}`}},
		{`[["a","in",[]]]`, nil, []string{`{}`}},
		{`{"a.b":1}`, []string{`{"a":{"b":1}}`}, []string{`{"a.b":1}`, `{"a":[{"b":1}]}`, `{"a":{"b":1},"a":{}}`}},
		{`[["a.b","=",1],["a","!=",null,"nullable"]]`, []string{`{"a":{"b":1}}`}, []string{`{"ab":{"b":1},"a":1}`}},
		{`[["a[]",">",2],["a[]","<",2]]`, []string{`{"a":[1, 3]}`}, []string{`{"a":[2]}`, `{"a":[[1,3]]}`}},
		{`[["a[]","!=",1]]`, []string{`{"a":[]}`, `{"a":1}`, `{}`}, []string{`{"a":[2,1]}`}},
		{`{"a[].b.c":1}`, []string{`{"a":[2,{"b":{"c":1}}]}`}, []string{`{"a":{"b":{"c":1}}}`, `{"a":[{"c":1}]}`}},
		{`{"a[].b":1,"a[].c":2}`, []string{`{"a":[{"b":1},{"c":2}]}`}, []string{`{"a":[{"b":1,"b":2,"c":2}]}`}},
		{`{"a":"` + long + `"}`, []string{`{"a":"` + long + `"}`}, []string{`{"a":"` + long + `b"}`}},
		{`[["a","starts_with","a"]]`, []string{`{"a":"a"}`, `{"a":"` + long + `"}`}, []string{`{"a":"A"}`}},
		{`[["a","starts_with","2026-04"]]`, []string{`{"a":"2026-05-01T00:00:00+01:00"}`}, []string{`{"a":2026}`}},
		{`[["a","starts_with","2026-05-01T00:00:00Z"]]`, []string{`{"a":"2026-05-01T00:00:00Z"}`}, nil},
	} {
		filter := must.Value(ParseFilter(c.where, coord.TermFormat1))(t)
		var d Document
		for i, value := range slices.Concat(c.yes, c.no) {
			if got := d.Read([]byte(value), filter.Fields()) && filter.Judge(&d).Unmet == nil; got != (i < len(c.yes)) {
				t.Errorf("%.60s matches %.60s: %t", c.where, value, got)
			}
		}
	}
}

func wantRefusal(t *testing.T, input any, err error, want string) {
	t.Helper()
	if !errors.Is(err, coord.ErrInvalidRequest) || !strings.Contains(err.Error(), want) {
		t.Errorf("%.80v: got %v, want an invalid request with %q", input, err, want)
	}
}

func TestFilterRefusesWhatCouldBeMisread(t *testing.T) {
	many := `{"a":1`
	for i := range maxConditions {
		many += fmt.Sprintf(`,"f%d":1`, i)
	}
	for _, c := range [][2]string{
		{`null`, "no valid JSON list"},
		{`{"a":1} {}`, "no valid JSON list"},
		{`{"a":1,"\u0061":2}`, `"a" twice`},
		{`[["a","$gt",1]]`, `"$gt" of the field "a" is unknown`},
		{`{"a":[1]}`, "object or array"},
		{`[["a","in",[{}]]]`, "object or array"},
		{`[["a","in",1]]`, "no array"},
		{`{"a":1e1000}`, "outsized"},
		{`[["a","starts_with",1]]`, "no text"},
		{`[["a","<","` + strings.Repeat("a", 257) + `"]]`, "too long"},
		{`{"a[].b[]":1}`, "malformed"},
		{`{"a[].b[].c":1}`, "malformed"},
		{`{"a[]b":1}`, "malformed"},
		{`{"a[].":1}`, "malformed"},
		{`{"[].b":1}`, "malformed"},
		{`{"":1}`, "malformed"},
		{many + "}", "more than 64 conditions"},
	} {
		_, err := ParseFilter(c[0], newest)
		wantRefusal(t, c[0], err, c[1])
	}
}

func FuzzFilter(f *testing.F) {
	f.Add(`[["a.b[]","in",[1,"x"]],["a.b[]","<",3],["a","!=",null,"nullable"]]`, []byte(`{"a":{"b":[1,{}]}}`))
	f.Add(`[{"or":[[["a[\"b\"]","some",[["[nocase]","contains","X"]]]]]}]`, []byte(`{"a":{"b":[1,"x"]}}`))
	f.Fuzz(func(t *testing.T, where string, value []byte) {
		filter, err := ParseFilter(where, newest)
		if err != nil {
			wantRefusal(t, where, err, "want")
		}
		d := Document{ForChange: true}
		isObject := d.Read(value, filter.Fields())
		if isObject != (json.Valid(value) && bytes.TrimSpace(value)[0] == '{') {
			t.Fatalf("%q is an object: %t", value, isObject)
		}
		if !isObject {
			return
		}
		d.Format = newest
		if misfit := filter.Judge(&d).Misfit; misfit != nil && !strings.Contains(misfit.String(), "want") {
			t.Fatalf("the misfit has no remedy: %s", misfit)
		}
	})
}

func TestMalformedIndexesAreRefused(t *testing.T) {
	for want, x := range map[string]coord.Index{
		`tenants is ""`:    {Fields: []string{"a"}},
		`tenants is "*-x"`: {Tenants: "*-x", Fields: []string{"a"}},
		"needs its slash":  {Tenants: "*", Prefix: "order/*", Fields: []string{"a"}},
		"fields is empty":  {Tenants: "*"},
		"has 5 fields":     {Tenants: "*", Fields: []string{"a", "b", "c", "d", "e"}},
		`"a" twice`:        {Tenants: "*", Fields: []string{"a", "a"}},
		"several have []":  {Tenants: "*", Fields: []string{"a[]", "b[]"}},
	} {
		wantRefusal(t, x, CheckIndex(&x), want)
	}
}

func TestLongArraysAreCrowded(t *testing.T) {
	entries := func(key string, elements int) Entries {
		array := must.Value(json.Marshal(map[string]any{"a": rand.Perm(elements)}))(t)
		return new(Document).EntriesIn([]*coord.Index{{Fields: []string{"a[]"}}}, key, array)[0]
	}
	if e := entries("k", MaxElements); e.Crowded || len(e.Elements) != MaxElements {
		t.Errorf("the longest array has %d entries", len(e.Elements))
	}
	if !entries("k", MaxElements+1).Crowded || !entries(strings.Repeat("k", 1000), MaxElements).Crowded {
		t.Error("a key with too many entries, or too large ones, is not crowded")
	}
}

func TestEachObjectCountsTowardsTheElements(t *testing.T) {
	crowded := func(objects int) bool {
		value := `{"a":[` + strings.Repeat(`{"b":1},`, objects-1) + `{}]}`
		return new(Document).EntriesIn([]*coord.Index{{Fields: []string{"a[].b"}}}, "k", []byte(value))[0].Crowded
	}
	if crowded(MaxElements) || !crowded(MaxElements+1) {
		t.Errorf("want a key crowded above %d objects", MaxElements)
	}
}

func TestOrdersAndUniqueIndexesRefuseFieldsInArrays(t *testing.T) {
	fields := []string{"items[].sku"}
	wantRefusal(t, fields, CheckOrder(fields), "several values for one key")
	wantRefusal(t, fields, CheckUnique(&coord.Index{Tenants: "*", Fields: fields}), "several values for one key")
}

func TestFieldsThatNobodyHasAreRefused(t *testing.T) {
	for field, want := range map[string]string{
		"priority,due": "has a comma", "a.b, c": "has a comma", "due ASC": "has a direction", "+due": "has a direction",
		"due:desc": "has a direction", " due": "or a space",
	} {
		wantRefusal(t, field, CheckOrder([]string{field}), want)
	}
	joined := []string{"country,city"}
	wantRefusal(t, joined, CheckGroups(joined), "has a comma")
	wantRefusal(t, joined, CheckMeasures(nil, nil, nil, joined), "has a comma")
	must.Succeed(t, CheckOrder([]string{`["a,b"]`, `["+1"]`, `reactions.+1`}))
}

func TestJoinedTermsCanBeSplit(t *testing.T) {
	values := []string{
		`null`, `false`, `true`, `0`, `1`, `-1`, `1e-999`, `-1e-744`, `""`, `"\u0000\u0001"`, `[]`,
		`"` + strings.Repeat("a", 300) + `"`,
	}
	var terms []string
	for _, value := range values {
		terms = append(terms, string(comparison{}.appendTerm(nil, []byte(value))))
	}
	if got := split(strings.Join(terms, "")); !slices.Equal(got, terms) {
		t.Errorf("%q are split into %q", terms, got)
	}
}

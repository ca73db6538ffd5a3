package client

import (
	"encoding/json"
	"maps"
	"strings"
	"testing"
)

func TestWhereIsSentAsAList(t *testing.T) {
	copied := AnyOf(Where{"a": 1})
	maps.Copy(copied, AnyOf(Where{"b": 2}))
	for want, where := range map[string]Where{
		``:                                 AllOf(nil, Where{}),
		`[["a","=",1],["b","=","x"]]`:      {"b": "x", "a": 1},
		`[["a","in",[1,null],"nullable"]]`: {"a": Where{"in": []any{1, nil}}},
		`[["a","<",1]]`:                    RawWhere(json.RawMessage(`[["a","<",1]]`)),
		`[{"or":[]}]`:                      AnyOf(),

		`[["a","some",[["",">",3,"nullable"]]]]`:             {"a": Where{"some": Where{"": Where{">": 3}}}},
		`[["c","=",3],{"or":[[["b","=",2]],[["a","=",1]]]}]`: AllOf(AnyOf(Where{"b": 2}, Where{"a": 1}), Where{"c": 3}),
		`[{"or":[[["a","=",1]]]},{"or":[[["b","=",2]]]}]`:    copied,
	} {
		if got, err := where.encode(); got != want || err != nil {
			t.Errorf("got %s and the error %v, want %s", got, err, want)
		}
	}
}

func TestEverySliceIsAList(t *testing.T) {
	type status uint8
	for _, c := range []struct {
		slice any
		want  string
	}{
		{[]string(nil), `[]`}, {[]any(nil), `[]`}, {new([]int), `[]`}, {[]status(nil), `[]`}, {[]status{1, 2}, `[1,2]`},
	} {
		for _, operator := range []string{"in", "not_in"} {
			got, err := Where{"a": Where{operator: c.slice}}.encode()
			if want := `[["a","` + operator + `",` + c.want + `,"nullable"]]`; got != want || err != nil {
				t.Errorf("%#v: got %s and the error %v, want %s", c.slice, got, err, want)
			}
		}
	}
}

func TestWhereRefusesWhatWouldMatchOtherKeysThanMeant(t *testing.T) {
	endless := Where{}
	endless["a"] = Where{"some": endless}
	for want, where := range map[string]Where{
		"alternative 2 of AnyOf is empty": AnyOf(Where{"a": 1}, nil),
		"alternative 1 of AnyOf is empty": AnyOf(AllOf()),
		`the field "a" has no condition`:  {"a": Where{}},
		`"some" of the field "b" has no`:  {"b": Where{"some": map[string]any{"x": 1}}},
		"for the element itself":          {"a": Where{"some": Where{">": 3}}},
		`the field "c" has an object`:     AnyOf(Where{"c": map[string]any{">": ""}}),
		`the field "d" has nil`:           {"a": Where{"some": Where{"d": nil}}},
		`the field "e" is no JSON`:        {"e": "😀"[:2]},
		"no JSON list":                    RawWhere(nil),
		"levels":                          endless,
	} {
		if got, err := where.encode(); err == nil || !strings.Contains(err.Message, want) {
			t.Errorf("got %s and the error %v, want %s", got, err, want)
		}
	}
}

func TestPathQuotesWhatIsNoPlainName(t *testing.T) {
	for want, names := range map[string][]string{
		`address.größe`:            {"address", "größe"},
		`votes["ada@example.com"]`: {"votes", "ada@example.com"},
		`["a.b"].c[""]`:            {"a.b", "c", ""},
		`["-a"]["\"][nocase]"]`:    {"-a", `"][nocase]`},
		`["contains"]`:             {"contains"},
	} {
		if got := Path(names...); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

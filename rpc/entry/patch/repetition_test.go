package patch

import (
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

func TestOnlySetAndRemoveAreIdempotent(t *testing.T) {
	for text, want := range map[string]bool{
		`{"set":{"a.b":1},"remove":["c"]}`:     true,
		`{"set":{"a.b":1},"add":{"a.c":1}}`:    false,
		`{"remove":["a"],"append":{"b.c":""}}`: false,
	} {
		p, err := ParseEdits(text, coord.NewestTermFormat)
		if err != nil || p.IsIdempotent() != want {
			t.Errorf("%s: want %t; the error is %v", text, want, err)
		}
	}
}

func TestPatchEndsAMatchOnlyByAFieldThatItSets(t *testing.T) {
	for _, test := range []struct {
		where, patch string
		want         bool
	}{
		{`[["state","=","new"]]`, `{"set":{"state":"done"},"add":{"n":1}}`, true},
		{`[["n",">",0],["bonus","!=","2027"]]`, `{"set":{"bonus":"2027"},"add":{"n":1}}`, true},
		{`[["bonus","=",null,"nullable"]]`, `{"set":{"bonus":true}}`, true},
		{`[["due","<=",5]]`, `{"set":{"due":6}}`, true},
		{`[["a.done","!=",true]]`, `{"set":{"a":{"done":true}}}`, true},
		{`[["a[\"b\"]","=",1]]`, `{"set":{"a.b":2}}`, true},
		{`[["tags[]","=","new"]]`, `{"set":{"tags":["old"]}}`, true},

		{`[["state","=","new"]]`, `{"add":{"n":1}}`, false},
		{`[["state","=","new"]]`, `{"set":{"other":"done"}}`, false},
		{`[["state","in",["new","done"]]]`, `{"set":{"state":"done"}}`, false},
		{`[["state[nocase]","=","new"]]`, `{"set":{"state":"NEW"}}`, false},
		{`[["due","<=",5]]`, `{"set":{"due":5.0}}`, false},
		{`[["n","<",5]]`, `{"add":{"n":10}}`, false},
		{`[["tags[]","!=","paid"]]`, `{"append":{"tags":"paid"}}`, false},
		{`[["a.b","=",1]]`, `{"set":{"a.c":2}}`, false},
		{`[["a.b","=",1]]`, `{"set":{"[\"a.b\"]":2}}`, false},
		{`[["items[].sku","=","a"]]`, `{"set":{"items.sku":"b"}}`, false},
		{`[["tags","=","new"]]`, `{"set":{"tags":["new"]}}`, false},
		{`[{"or":[[["state","=","new"]],[["n","=",1]]]}]`, `{"set":{"state":"done"}}`, false},
	} {
		where, err := term.ParseFilter(test.where, coord.NewestTermFormat)
		if err != nil {
			t.Fatal(err)
		}
		p, err := ParseEdits(test.patch, coord.NewestTermFormat)
		if err != nil || p.EndsMatch(where) != test.want {
			t.Errorf("%s under %s: want %t; the error is %v", test.patch, test.where, test.want, err)
		}
	}
}

package term

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func verdictOf(t *testing.T, where, value string, forChange bool) Verdict {
	t.Helper()
	filter := must.Value(ParseFilter(where, newest))(t)
	d := Document{Format: newest, ForChange: forChange}
	if !d.Read([]byte(value), filter.Fields()) {
		t.Fatalf("%s is no object", value)
	}
	return filter.Judge(&d)
}

func expectMisfit(t *testing.T, where, value string, forChange bool, want string) {
	t.Helper()
	got := verdictOf(t, where, value, forChange).Misfit
	if (got == nil) != (want == "") || (got != nil && !strings.Contains(got.String(), want)) {
		t.Errorf("%s has in %s the misfit %v, want %q", where, value, got, want)
	}
}

func TestAnArrayOrADottedNameIsAMisfitThatShowsTheSpelling(t *testing.T) {
	for _, c := range [][3]string{
		{`[["a","!=","keep"]]`, `{"a":["keep"]}`, "is an array; want a[] for"},
		{`[["a[nocase]","=","x"]]`, `{"a":[]}`, "want a[][nocase] for"},
		{`[["a","contains","x"]]`, `{"a":["x"]}`, "want a[] for"},
		{`[["a.b.c","=",null,"nullable"]]`, `{"a":{"b":[{"c":1}]}}`, "leads through an array; want a.b[].c for"},
		{`[["a","some",[["b","<",1]]]]`, `{"a":[{"b":[0]}]}`, "want b[] for"},
		{`[["a[].b","!=",1]]`, `{"a":[{"b":[1]}]}`, `want "some"`},
		{`[["a[].b","!=",1],["a[].c","!=",1]]`, `{"a":[[{"b":1}]]}`, `want "some"`},
		{`[["a.b[]","!=",1]]`, `{"a":[{"b":[1]}]}`, `want "some"`},
		{`[["a.b","some",[["","=",1]]]]`, `{"a":[{"b":[1]}]}`, `want "some"`},
		{`[["a.0.b","!=",1]]`, `{"a":[{"b":1}]}`, "want a[].b for"},

		{`[["a.b","!=",1]]`, `{"a.b":1}`, `want ["a.b"] for`},
		{`[["a.b.c","=",null,"nullable"]]`, `{"a":{"b.c":1}}`, `want a["b.c"] for`},
		{`[["a.b[].c","!=",1]]`, `{"a.b":[{"c":1}]}`, `want ["a.b"][].c for`},
		{`[["a[].b.c","!=",1]]`, `{"a":[{"b.c":1}]}`, `want a[]["b.c"] for`},

		{`[["a","=",null,"nullable"]]`, `{"a":[1]}`, ""},
		{`[["a.b","=",1]]`, `{"a":{"b":2},"a.b":1,"a.bc":1}`, ""},
		{`[["a.b","=",1]]`, `{"a.b":1,"a":{"b":2}}`, ""},
		{`[["a","!=",null,"nullable"]]`, `{"a":[]}`, ""},
		{`[["a","in",[]]]`, `{"a":[1]}`, ""},
		{`[["a[]","!=",1]]`, `{"a":[2,null]}`, ""},
	} {
		expectMisfit(t, c[0], c[1], false, c[2])
		expectMisfit(t, c[0], c[1], true, c[2])
	}
}

func TestOnlyAChangeMindsOtherTypes(t *testing.T) {
	for _, c := range [][3]string{
		{`[["a","!=",true]]`, `{"a":"true"}`, "another type"},
		{`[["a","not_in",[1,null],"nullable"]]`, `{"a":"1"}`, "another type"},
		{`[["a[]","!=","gold"]]`, `{"a":[{"sku":"gold"}]}`, "another type"},
		{`[["a[]","!=","keep"]]`, `{"a":"keep"}`, "single value"},
		{`[["a.b","!=","ada"]]`, `{"a":"ada"}`, "single value"},
		{`[["a[].b","!=","x"],["a[].c","!=","x"]]`, `{"a":["x"]}`, "single value"},
		{`[["a","<","2026/05/01"]]`, `{"a":"2026-12-01"}`, "bound is none"},
		{`[["a","<","now"]]`, `{"a":"2030-12-01T09:00:00Z"}`, "bound is none"},
		{`[["a","<","2026-05-01T09:00Z"]]`, `{"a":"2026-05-01, 23:00"}`, "no time"},
		{`[["a","<","2026-05-01T09:00Z"]]`, `{"a":"0"}`, "no time"},
		{`[["a","!=","2026-05-01T09:00Z"]]`, `{"a":"2026-05-01 11:00 CEST"}`, "no time"},
		{`[["a","<","2026-05-01T12:00:00Z"]]`, `{"a":"12/31/2030"}`, "no time"},
		{`[["a","<","2026-05-01"]]`, `{"a":""}`, "no time"},
		{`[["a","<","2026-05-01T12:00:00Z"]]`, `{"a":"2026-05-01 11:00 PM"}`, "no time"},

		{`[["a","!=",true]]`, `{"a":null}`, ""},
		{`[["a[]","!=",true]]`, `{}`, ""},
		{`[["a","!=",null,"nullable"]]`, `{"a":"x"}`, ""},
		{`[["a","not_in",[true,"true"]]]`, `{"a":"false"}`, ""},
		{`[["a","=",true]]`, `{"a":"true"}`, ""},
		{`[["a","<","2026-05-01"]]`, `{"a":"never"}`, ""},
		{`[["a","<","2026-05-01"]]`, `{"a":"2026-04"}`, ""},
		{`[["a","<","2026-05"],["a",">",""]]`, `{"a":"2026-04-30 12:00"}`, ""},
		{`[["a","!=","2026-05-01"]]`, `{"a":"never"}`, ""},
		{`[["a.b","!=",1]]`, `{"a":null}`, ""},
	} {
		expectMisfit(t, c[0], c[1], false, "")
		expectMisfit(t, c[0], c[1], true, c[2])
	}
}

func TestAMisfitCountsOnlyIfItCouldChangeTheResult(t *testing.T) {
	const value = `{"a":[1],"b":1,"z":1,"c":[{"d":[1]},{"d":1}]}`
	for where, want := range map[string]string{
		`[["a","=",1],["b","=",1]]`:                 "a[]",
		`[["a","=",1],["z","=",2]]`:                 "",
		`[{"or":[[["a","=",1]],[["b","=",1]]]}]`:    "",
		`[{"or":[[["b","=",2]],[["a","!=",1]]]}]`:   "a[]",
		`[["c","some",[["d","=",1]]]]`:              "",
		`[["c[].d","!=",1]]`:                        "",
		`[["c[].d","=",2],["c[].e","=","missing"]]`: "",
	} {
		expectMisfit(t, where, value, true, want)
	}
}

// The documents have arrays at random, and each condition has two spellings: without [], and as its author means it.
func TestAChangeNeverTakesAKeyThatTheConditionsWithBracketsWouldKeep(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	pick := func(choices ...string) string { return choices[r.IntN(len(choices))] }
	single := func() string { return pick(`1`, `2`, `"x"`, `"y"`, `true`, `null`) }
	var taken, refused int

	for range 20_000 {
		meant := map[string]string{"a": "a", "b.c": "b.c"}
		a := single()
		b := `{"c":` + single() + `}`
		if r.IntN(2) == 0 {
			a = "[" + pick("", a, a+","+single()) + "]"
			meant["a"] = "a[]"
		}
		switch r.IntN(3) {
		case 0:
			b = "[" + pick("", b, b+",{}") + "]"
			meant["b.c"] = "b[].c"
		case 1:
			b = `{"c":[` + single() + `]}`
			meant["b.c"] = "b.c[]"
		}
		value := fmt.Sprintf(`{"a":%s,"b":%s}`, a, b)

		var written, intended [3]any
		for i := range written {
			field := pick("a", "b.c")
			test := pick(`"=",1`, `"!=",1`, `"!=","x"`, `"<",2`, `"in",[2,"y"]`, `"not_in",[1,"x"]`, `"contains","x"`)
			written[i] = fmt.Sprintf(`[%q,%s]`, field, test)
			intended[i] = fmt.Sprintf(`[%q,%s]`, meant[field], test)
		}
		shape := pick(`[%[3]s]`, `[%s,%s,%s]`, `[{"or":[[%s],[%s,%s]]}]`, `[%s,{"or":[[%s],[%s]]}]`)
		where := fmt.Sprintf(shape, written[:]...)

		got := verdictOf(t, where, value, true)
		if got.Misfit != nil {
			refused++
			continue
		}
		want := verdictOf(t, fmt.Sprintf(shape, intended[:]...), value, false)
		if (got.Unmet == nil) != (want.Unmet == nil) {
			t.Fatalf("%s takes %s: %t, unlike its spelling with []", where, value, got.Unmet == nil)
		}
		if got.Unmet == nil {
			taken++
		}
	}
	if min(taken, refused) < 1000 {
		t.Errorf("%d keys were taken and %d refused, want many of both", taken, refused)
	}
}

func TestOnlyTheNewestFormatMarksAKeyWithAnArrayInTheWay(t *testing.T) {
	indexes := []*coord.Index{
		{Fields: []string{"a", "b[].c"}, Format: coord.TermFormat2}, {Fields: []string{"a", "b[].c"}, Format: newest},
	}
	for value, want := range map[string]bool{
		`{"a":1,"b":[{"c":"["}]}`: false, `{"a":[1]}`: true, `{"a":1,"b":[{"c":[1]}]}`: true,
	} {
		entries := new(Document).EntriesIn(indexes, "k", []byte(value))
		if entries[0].Marked || entries[1].Marked != want {
			t.Errorf("%s has the entries %v", value, entries)
		}
	}
}

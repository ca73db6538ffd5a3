package term

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// matching is conditions, with some values that meet them, and some that do not.
type matching struct {
	where   string
	yes, no []string
}

func expectMatches(t *testing.T, format coord.TermFormat, cases ...matching) {
	t.Helper()
	d := Document{Format: format}
	for _, c := range cases {
		filter := must.Value(ParseFilter(c.where, format))(t)
		for i, value := range slices.Concat(c.yes, c.no) {
			if got := d.Read([]byte(value), filter.Fields()) && filter.Judge(&d).Unmet == nil; got != (i < len(c.yes)) {
				t.Errorf("%.80s matches %.80s: %t", c.where, value, got)
			}
		}
	}
}

// ofA returns documents with some values as their field a.
func ofA(values ...string) (documents []string) {
	for _, value := range values {
		documents = append(documents, `{"a":`+value+`}`)
	}
	return documents
}

func TestConditionsOnWholeTexts(t *testing.T) {
	long := `"` + strings.Repeat("x", 2*maxTextBytes) + `end"`
	expectMatches(t, newest,
		matching{`[["a","contains","nd"]]`, ofA(`"and"`, `"\u006edx"`, long), ofA(`"ND"`, `["nd"]`, `null`)},
		matching{`[["a","contains",""]]`, ofA(`""`, `"x"`), ofA(`1`, `null`)},
		matching{`[["a","ends_with","end"]]`, ofA(`"end"`, long), ofA(`"ends"`, `"nd"`)},
		matching{`[["a[]","ends_with","b"],["a[]","contains","c"]]`, ofA(`["ab","cd"]`), ofA(`["ab"]`, `"cb"`)},
		matching{`[["a[].b","contains","x"],["a[].b","!=","x"]]`, ofA(`[{"b":"xy"}]`), ofA(`[{"b":"x"}]`, `[{}]`)},
	)
}

func TestNotInNegatesIn(t *testing.T) {
	expectMatches(t, newest,
		matching{`[["a","not_in",[1,"x"]]]`, ofA(`2`, `null`, `[1]`), ofA(`1.0`, `"x"`)},
		matching{`[["a","not_in",[null],"nullable"]]`, ofA(`0`), []string{`{}`, `{"a":null}`}},
		matching{`[["a","not_in",[]]]`, ofA(`0`, `null`), nil},
		matching{`[["a[]","not_in",[1,2]]]`, ofA(`[]`, `[3]`), ofA(`[3,2]`)},
	)
}

func TestOrNeedsOneAlternative(t *testing.T) {
	expectMatches(t, newest,
		matching{`[]`, ofA(`1`), []string{`[]`}},
		matching{`[{"or":[]}]`, nil, ofA(`1`)},
		matching{`[{"or":[[["a",">",1],["a","<",3]],[["a","=","x"]]]}]`, ofA(`2`, `"x"`), ofA(`1`, `3`)},
		matching{
			`[{"or":[[["a","=",1]],[["b","=",1]]]},["c","=",1],{"or":[[["a","=",2]],[["b","=",2]]]}]`,
			[]string{`{"a":1,"b":2,"c":1}`}, []string{`{"a":1,"b":2}`, `{"a":1,"b":1,"c":1}`},
		},
	)
}

func TestSomeNeedsOneElementForAllConditions(t *testing.T) {
	expectMatches(t, newest,
		matching{`[["a","some",[["b","=",1],["c","=",2]]]]`, ofA(`[7,{"b":1,"c":2}]`), ofA(`[{"b":1},{"c":2}]`)},
		matching{`[["a","some",[["",">",3],["","<",9]]]]`, ofA(`[1,5]`), ofA(`[1,10]`, `5`, `[[5]]`)},
		matching{`[["a","some",[["[nocase]","=","go"]]]]`, ofA(`["x","Go"]`), ofA(`"go"`)},
		matching{`[["a","some",[["b","!=",1]]]]`, ofA(`[{"b":1},{}]`), ofA(`[{"b":1}]`, `[]`)},
		matching{`[["a","some",[["b","=",null,"nullable"]]]]`, ofA(`[{}]`, `[1]`), ofA(`[]`, `{}`, `[{"b":0}]`)},
		matching{`[["a","some",[["","some",[["","=",1]]]]]]`, ofA(`[[2],[3,1]]`), ofA(`[1]`)},
		matching{`[["a","some",[["b[]","=",1],["c","=",1]]]]`, ofA(`[{"b":[1]},{"b":[2,1],"c":1}]`), ofA(`[{"c":1}]`)},
	)
}

func TestQuotedNamesAreTakenAsTheyAre(t *testing.T) {
	expectMatches(t, newest,
		matching{`[["a[\"b.c\"]","=",1]]`, ofA(`{"b.c":1}`), ofA(`{"b":{"c":1}}`)},
		matching{`[["a[\"[]\"].b","=",1]]`, ofA(`{"[]":{"b":1}}`), ofA(`[{"b":1}]`)},
		matching{`[["a[\"\"]","=",1]]`, ofA(`{"":1}`), ofA(`1`)},
		matching{`[["a[\"b[nocase]\"]","=","X"]]`, ofA(`{"b[nocase]":"X"}`), ofA(`{"b":"X"}`)},
		matching{`[["[\"a\"][][\"\\\"]\"][nocase]","=","X"]]`, ofA(`[{"\"]":"x"}]`), ofA(`["x"]`)},
	)
}

func TestAFieldHasOneCanonicalSpelling(t *testing.T) {
	for field, want := range map[string]string{
		`["a"]["b"]`: `a.b`, `a["\u002e"][]["c"][nocase]`: `a["."][].c[nocase]`, `["a\nb"].c`: `["a\nb"].c`,
	} {
		if got := Canonical(field); got != want {
			t.Errorf("%s is spelled %s, want %s", field, got, want)
		}
	}
	for _, field := range []string{
		`a["b"`, `a["b]`, `a[b]`, `a.["b"]`, `a["b"]c`, `a["\ud800"]`, `a["b\`, `[nocase]`, `a[nocase].b`, `a[`, `.a`,
		`a[nocase][]`, `a[x"]`, `a["` + strings.Repeat(".", maxFieldBytes) + `"]`,
	} {
		wantRefusal(t, field, CheckField("where", field), "malformed")
	}
}

func TestOnlySomeConditionsNarrowAnIndex(t *testing.T) {
	in := func(values int) string {
		var list []string
		for i := range values {
			list = append(list, fmt.Sprint(i))
		}
		return `["a","in",[` + strings.Join(list, ",") + `]]`
	}
	for condition, want := range map[string]bool{
		`["a","=",1]`: true, `["a","<",1]`: true, `["a[nocase]","starts_with","x"]`: true,
		in(coord.MaxAlternatives): true, in(coord.MaxAlternatives + 1): false,
		`["a","!=",1]`: false, `["a","not_in",[1]]`: false, `["a","contains","x"]`: false,
		`["a","ends_with","x"]`: false, `["a","some",[["","=",1]]]`: false, `{"or":[[["a","=",1]]]}`: false,
	} {
		if filter := must.Value(ParseFilter("["+condition+"]", newest))(t); filter[0].Narrows() != want {
			t.Errorf("%.40s narrows: %t", condition, !want)
		}
	}
}

func TestFiltersThatDifferHaveOtherCanonicalForms(t *testing.T) {
	seen := map[string]string{}
	for _, spellings := range [][]string{
		{`[["a","=",1],["b","=",2]]`, `[["[\"b\"]","=",2.0],["a","=",1,"nullable"]]`, `{"b":2,"a":1}`},
		{`[{"or":[[["a","=",1],["b","=",2]]]}]`},
		{`[{"or":[[["a","=",1]],[["b","=",2]]]}]`},
		{`[{"or":[[["a","=",1]]]},["b","=",2]]`},
		{`[["a","some",[["b","=",2]]]]`},
		{`[["a","contains","x"]]`},
		{`[["a","contains","y"]]`},
		{`[["a[nocase]","contains","x"]]`, `[["a[nocase]","contains","X"]]`},
	} {
		for i, where := range spellings {
			canonical := string(must.Value(ParseFilter(where, newest))(t).AppendCanonical(nil))
			if earlier, exists := seen[canonical]; exists != (i > 0) || (exists && earlier != spellings[0]) {
				t.Errorf("%s has the form of %q", where, earlier)
			}
			seen[canonical] = spellings[0]
		}
	}
}

// A program puts a visitor's JSON where it expects a text.
func TestNoJSONInAValuesPlaceWidensAResult(t *testing.T) {
	for _, visitors := range []string{
		`null`, `{">":""}`, `{"!=":null}`, `{"or":[[]]}`, `{}`, `[]`, `["a",">",""]`, `[["a",">",""]]`, `[null]`,
	} {
		for _, where := range []string{
			`[["a","=",%s]]`, `[["a",">=",%s]]`, `[["a","in",["x",%s]]]`, `[["a","!=",%s]]`, `[["a","not_in",[%s]]]`,
			`[["a","starts_with",%s]]`, `[["a","contains",%s]]`, `[["a","ends_with",%s]]`,
			`[{"or":[[["a","=",%s]]]}]`, `[["a","some",[["","=",%s]],"nullable"]]`, `{"a":%s}`,
		} {
			where = fmt.Sprintf(where, visitors)
			_, err := ParseFilter(where, newest)
			wantRefusal(t, where, err, "want")
		}
	}
}

func TestMalformedListsAreRefused(t *testing.T) {
	nest := func(levels int) string {
		return strings.Repeat(`[{"or":[`, levels-1) + `[["a","=",1]]` + strings.Repeat(`]}]`, levels-1)
	}
	must.Value(ParseFilter(nest(maxLevels), newest))(t)
	for _, c := range [][2]string{
		{`["a","=",1]`, "malformed condition"},
		{`[[]]`, "malformed condition"},
		{`[["a","="]]`, "malformed condition"},
		{`[["a",1,1]]`, "malformed condition"},
		{`[["a","=",1,2]]`, "malformed condition"},
		{`[["a","=",1,"nullable",2]]`, "malformed condition"},
		{`[{"a":1}]`, "malformed condition"},
		{`[{}]`, "malformed condition"},
		{`[{"or":[],"or":[]}]`, "malformed condition"},
		{`[{"or":[{"a":1}]}]`, "no list of conditions"},
		{`[["a","some",1]]`, "no list of conditions"},
		{`[["a[]","some",[]]]`, "needs the array itself"},
		{`[["","=",1]]`, "malformed"},
		{`[["a","like","x"]]`, `"like" of the field "a" is unknown`},
		{`[["a","in",[1,null]]]`, `"nullable"`},
		{`{"a":{">":1}}`, `such as [["a", ">", 5]]`},
		{nest(maxLevels + 1), "more than 4 levels"},
		{`[` + strings.Repeat(`{"or":[]},`, maxConditions) + `{"or":[]}]`, "more than 64 conditions"},
		{`[{"or":[[["a","=",1]],[]]}]`, "has no condition"},
		{`[["a","some",[]]]`, "has no condition"},
		{`[["a[]","=",null,"nullable"]]`, `want "some"`},
		{`[["a[].b","!=",null,"nullable"]]`, `want "some"`},
		{`[["a","some",[["b[]","not_in",[1,null],"nullable"]]]]`, `want "some"`},
	} {
		_, err := ParseFilter(c[0], newest)
		wantRefusal(t, c[0], err, c[1])
	}
}

func TestFurtherReadingsAndFoldingsAreSpent(t *testing.T) {
	const size = 1000
	value := fmt.Appendf(nil, `{"a":%q,"b":[{"c":%[1]q}]}`, strings.Repeat("x", size))
	has := func(field string) string { return `["` + field + `","contains","x"]` }
	for where, want := range map[string]int{
		has("a") + "," + has("b[].c"):                                     0,
		strings.Repeat(has("a")+",", 4) + has("b[].c"):                    3,
		has("a[nocase]"):                                                  1,
		`["b","some",[` + has("c") + "," + has("c[nocase]") + `]]`:        2,
		strings.Repeat(has("b[].c")+",", 2) + `["b[].c","ends_with","x"]`: 2,
	} {
		filter := must.Value(ParseFilter("["+where+"]", newest))(t)
		spent := 0
		d := Document{Spend: func(bytes int) error {
			spent += bytes
			return nil
		}}
		if !d.Read(value, filter.Fields()) || filter.Judge(&d).Unmet != nil || (spent+size/2)/size != want {
			t.Errorf("%s spends %d bytes, want about %d", where, spent, want*size)
		}
	}
}

func TestAFailureToSpendEndsTheTests(t *testing.T) {
	filter := must.Value(ParseFilter(`[["a","some",[["[nocase]","=","y"]]]]`, newest))(t)
	calls := 0
	d := Document{Spend: func(int) error {
		calls++
		return coord.ErrTransactionLimit
	}}
	d.Read([]byte(`{"a":["x","x","y"]}`), filter.Fields())
	if filter.Judge(&d).Unmet == nil || calls != 1 || !errors.Is(d.Err(), coord.ErrTransactionLimit) {
		t.Errorf("got %v after %d calls", d.Err(), calls)
	}
}

func TestFormat2ReadsMoreTimesAndSkipsAMark(t *testing.T) {
	const noon = `[["a","=","2026-05-01T12:00:00Z"]]`
	spelled := ofA(`"2026-05-01 12:00:00Z"`, `"2026-05-01 14:00:00.0+02"`, `"2026-05-01T09:30:00-0230"`)
	spelled = append(spelled, "\uFEFF"+`{"a":"2026-05-01T12:00:00Z"}`)
	texts := ofA(`"2026-05-01 12:00:00"`, `"2026-05-01_12:00:00Z"`, `"2026-05-01 12:00:00 +00"`)
	expectMatches(t, coord.TermFormat2, matching{noon, spelled, texts})
	expectMatches(t, coord.TermFormat1, matching{noon, nil, spelled})

	const bound = `[["a",">=","2026-05-01 14:00:00+0200"]]`
	expectMatches(t, newest, matching{bound, spelled, ofA(`"2026-05-01T11:59:59Z"`)})
	_, err := ParseFilter(bound, coord.TermFormat1)
	wantRefusal(t, bound, err, "rebuilt its indexes")
}

func TestEachIndexHasTheEntriesOfItsFormat(t *testing.T) {
	twins := []*coord.Index{{Fields: []string{"a"}}, {Fields: []string{"a"}, Format: coord.TermFormat2}}
	const value = `{"a":"2026-05-01 12:00:00Z"}`
	plain := new(Document).EntriesIn(twins, "k", []byte(value))
	marked := new(Document).EntriesIn(twins, "k", []byte("\uFEFF"+value))
	if plain[0].Elements[0] == plain[1].Elements[0] || twins[0].ID() == twins[1].ID() {
		t.Errorf("both formats have the entry %q, or the same id", plain[0].Elements)
	}
	if len(marked[0].Elements) != 0 || !slices.Equal(marked[1].Elements, plain[1].Elements) {
		t.Errorf("with a byte order mark, the entries are %v", marked)
	}
}

package term

import (
	"fmt"
	"testing"
)

func TestTermConditionsOnOneArrayHoldTogetherAsEachDoesAlone(t *testing.T) {
	elements := []string{`{}`, `7`, `{"a":1}`, `{"a":2,"b":{"c":1}}`, `{"a":null,"b":1}`, `{"b":{"c":2},"a":1,"a":3}`}
	elements = append(elements, `[1]`, `{"a":[1],"b":[{"c":1}]}`, `{"a":"1"}`)
	arrays := []string{`[]`, `{"a":1}`}
	for _, first := range elements {
		for _, second := range elements {
			arrays = append(arrays, "["+first+","+second+"]")
		}
	}
	conditions := []string{
		`[%q,"=",1]`, `[%q,"!=",1]`, `[%[1]q,">",1],[%[1]q,"<",2]`, `[%[1]q,"in",[2,3]],[%[1]q,"!=",1]`,
	}

	for _, other := range []string{"i[].b", "i[].b.c", "i[]", "j[].a"} {
		for _, first := range conditions {
			for _, second := range conditions {
				matchEachAlone(t, "["+fmt.Sprintf(first, "i[].a")+","+fmt.Sprintf(second, other)+"]", arrays)
			}
		}
	}
}

// A value is charged by its bytes, so more conditions must not cost more passes over it.
func TestTermOneReadOfAnElementServesAllConditions(t *testing.T) {
	filter, err := ParseFilter(`[["i[].a","=",1],["i[].b",">",1],["i[].b","!=",5],["i[].c.d","=",3]]`, newest)
	if err != nil {
		t.Fatal(err)
	}
	var d Document
	d.Read([]byte(`{"i":[{},{"a":1,"b":2,"c":{"d":3}}]}`), filter.Fields())
	if filter.Judge(&d).Unmet != nil {
		t.Fatal("the document does not match")
	}
	if found := len(d.element.members); found != 3 {
		t.Errorf("the last read of an element has looked for %d fields, want all 3", found)
	}
}

// matchEachAlone compares a filter with its single conditions, for each array as the field i.
func matchEachAlone(t *testing.T, where string, arrays []string) {
	t.Helper()
	filter, err := ParseFilter(where, newest)
	if err != nil {
		t.Fatal(err)
	}
	d := Document{ForChange: true}
	for _, array := range arrays {
		d.Read([]byte(`{"j":[{"a":1}],"i":`+array+`}`), filter.Fields())
		var want Verdict
		for i := range filter {
			want.add(&filter[i], filter[i].judge(&d))
		}
		got := filter.Judge(&d)
		if (got.Unmet == nil) != (want.Unmet == nil) || (got.Misfit == nil) != (want.Misfit == nil) {
			t.Fatalf("%s has for %s the verdict %v, want %v", where, array, got, want)
		}
	}
}

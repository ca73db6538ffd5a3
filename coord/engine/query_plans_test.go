package engine_test

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// fill stores the keys d/0000 and so on, and lets them rest. A range that has just changed is scanned twice.
func (d documents) fill(count int, value func(i int) string) {
	for i := range count {
		d.put(fmt.Sprintf("d/%04d", i), value(i))
	}
	time.Sleep(time.Second)
}

func (d documents) drop(index string) {
	must.Succeed(d.t, d.Indexes.Delete(d.t.Context(), indexNamed(index)))
}

// table is what the documents of a test have in the fields a, b and c.
type table map[string]map[string]int

// randomQuery is a request, with the conditions that it has as text.
type randomQuery struct {
	coord.QueryRequest
	passes func(row map[string]int) bool
}

func newRandomQuery(r *rand.Rand, keys []string) (q randomQuery) {
	a := r.IntN(3)
	b := r.IntN(30)
	c := r.IntN(100)
	has := []bool{r.IntN(2) == 0, r.IntN(3) == 0, r.IntN(2) == 0}
	q.passes = func(row map[string]int) bool {
		return (!has[0] || row["a"] == a) && (!has[1] || row["b"] == b) && (!has[2] || row["c"] >= c)
	}
	var conditions []string
	for i, format := range []string{`["a","=",%d]`, `["b","=",%d]`, `["c",">=",%d]`} {
		if has[i] {
			conditions = append(conditions, fmt.Sprintf(format, []int{a, b, c}[i]))
		}
	}

	q.Where = "[" + strings.Join(conditions, ",") + "]"
	q.OrderBy = strings.Fields([]string{"", "c", "-c", "b", "-a c", "a -b", "-b -c"}[r.IntN(7)])
	q.ByKey = len(q.OrderBy) == 0
	q.Reverse = r.IntN(2) == 0
	q.Values = r.IntN(2) == 0
	q.Loop = r.IntN(3) == 0
	q.Limit = []int{3, 10, 70}[r.IntN(3)]
	q.Offset = r.IntN(4) / 3 * r.IntN(60)
	q.CountUpTo = r.IntN(2) * r.IntN(300)
	q.MaxVisited = 1000
	if r.IntN(8) == 0 {
		q.Candidates = append([]string{"d/absent"}, keys[r.IntN(len(keys)):]...)
	}
	return q
}

// result returns all keys that a query must find, with those of its offset.
func (rows table) result(q randomQuery) []string {
	keys := slices.DeleteFunc(slices.Collect(maps.Keys(rows)), func(key string) bool {
		return !q.passes(rows[key]) || (q.Candidates != nil && !slices.Contains(q.Candidates, key))
	})
	allDescend := len(q.OrderBy) > 0 && strings.Count(strings.Join(q.OrderBy, ""), "-") == len(q.OrderBy)
	slices.SortFunc(keys, func(x, y string) int {
		for _, field := range q.OrderBy {
			field, descends := strings.CutPrefix(field, "-")
			if order := cmp.Compare(rows[x][field], rows[y][field]); order != 0 && descends {
				return -order
			} else if order != 0 {
				return order
			}
		}
		if allDescend {
			return cmp.Compare(y, x)
		}
		return cmp.Compare(x, y)
	})
	if q.Reverse {
		slices.Reverse(keys)
	}
	return keys
}

// follow returns the keys of all pages, and the total of the first. It calls between after each page.
func (d documents) follow(req coord.QueryRequest, between func(coord.QueryPage)) (keys []string, total int) {
	for cursors := []*coord.QueryCursor{nil}; len(cursors) > 0; {
		req.After = cursors[0]
		if req.After != nil && !req.Loop {
			req.Offset = 0
			req.CountUpTo = 0
		}
		if req.After != nil && req.After.Collects {
			req.Limit = 1000
		}
		page := must.Value(d.page(req))(d.t)
		keys = append(keys, page.Keys...)
		total += page.Total
		between(page)

		var next []*coord.QueryCursor
		if page.Next != nil {
			next = append(next, page.Next)
		}
		for i := range page.Rest {
			next = append(next, &page.Rest[i])
		}
		cursors = append(next, cursors[1:]...)
	}
	return keys, total
}

func TestQuery_EveryPlanContinuesTheSameSortedResult(t *testing.T) {
	withDocuments(t, 5, nil, func(t *testing.T, d documents) {
		r := rand.New(rand.NewPCG(7, 8))
		rows := table{}
		values := map[string]string{}
		d.fill(240, func(i int) string {
			key := fmt.Sprintf("d/%04d", i)
			row := map[string]int{"a": r.IntN(3), "b": r.IntN(30), "c": r.IntN(100)}
			rows[key] = row
			padding := strings.Repeat(" ", r.IntN(40)/39*coord.ShortValueBytes)
			values[key] = fmt.Sprintf(`{"a":%d,"b":%d,"c":%d}%s`, row["a"], row["b"], row["c"], padding)
			return values[key]
		})

		declared := map[string]bool{}
		served := map[string]bool{}
		between := func(page coord.QueryPage) {
			for _, v := range page.Values {
				if string(v.Value) != values[page.Keys[v.Index]] {
					t.Errorf("%s has the value %.40q", page.Keys[v.Index], v.Value)
				}
			}
			served[fmt.Sprint(page.Index)] = true
			switch index := []string{"d/ a", "d/ b", "d/ c", "d/ a c", "d/ b c"}[r.IntN(5)]; {
			case r.IntN(8) > 0:
			case declared[index]:
				d.drop(index)
				delete(declared, index)
			default:
				d.declare(index)
				declared[index] = true
			}
		}

		for range 120 {
			q := newRandomQuery(r, slices.Sorted(maps.Keys(rows)))
			want := rows.result(q)
			got, total := d.follow(q.QueryRequest, between)
			if !slices.Equal(got, want[min(q.Offset, len(want)):]) || total != min(len(want), q.CountUpTo) {
				t.Fatalf("%+v has the total %d:\ngot  %q\nwant %q", q.QueryRequest, total, got, want)
			}
		}
		if len(served) != 6 {
			t.Errorf("only these plans were tried: %v", served)
		}
	})
}

// Each index in turn is the selective one, so it has each place in the order of declaration.
func TestQuery_FindsThreeAmongThousandsCheaplyInEveryOrderOfDeclaration(t *testing.T) {
	fields := []string{"a", "b", "c"}
	withDocuments(t, 3, []string{"d/ placed", "d/ a", "d/ b", "d/ c"}, func(t *testing.T, d documents) {
		// spell fills a format with the values of a, b and c, of which only one may be rare.
		spell := func(format string, rare int) string { return fmt.Sprintf(format, rare == 0, rare == 1, rare == 2) }
		d.fill(3000, func(i int) string {
			return spell(`{"a":%t,"b":%t,"c":%t,`, 999-i%1000) + fmt.Sprintf(`"placed":%d}`, i)
		})
		for rare, field := range fields {
			where := spell(`[["a","=",%t],["b","=",%t],["c","=",%t]]`, rare)
			for _, req := range []coord.QueryRequest{
				{Where: where}, {Where: where, Count: true}, {Where: where, MaxVisited: 3},
				{Where: where, OrderBy: []string{"placed"}, Limit: 20},
			} {
				page := must.Value(d.page(req))(t)
				if page.Count != 3 || page.Cost.Visited >= 100 || page.Index.Fields[0] != field || page.Next != nil {
					t.Errorf("%+v finds %d by %s, for %+v", req, page.Count, page.Index, page.Cost)
				}
			}
		}
	})
}

func TestQuery_WalkThatMostlyMatchesProbesNothing(t *testing.T) {
	withDocuments(t, 3, []string{"d/ a", "d/ b"}, func(t *testing.T, d documents) {
		d.fill(200, func(i int) string { return fmt.Sprintf(`{"a":1,"b":%d}`, min(i%10, 1)) })
		page := must.Value(d.page(coord.QueryRequest{Where: `[["a","=",1],["b","=",1]]`, Count: true, Limit: 1000}))(t)
		if page.Count != 180 || page.Cost.Visited != 200 {
			t.Errorf("the count is %d, for %+v", page.Count, page.Cost)
		}
	})
}

func TestQuery_UniqueIndexWinsIfValuesFixIt(t *testing.T) {
	withDocuments(t, 3, []string{"d/ a b", "d/ e"}, func(t *testing.T, d documents) {
		must.Value(d.Indexes.SetUnique(t.Context(), indexNamed("d/ e")))(t)
		for _, c := range [][3]string{
			{`["e","=",1]`, "", "d/ e"},
			{`["e","=",1]`, "c", "d/ e"},
			{`["e","=",null,"nullable"]`, "", "d/ a b"},
			{`["e","in",[1,2]]`, "", "d/ a b"},
		} {
			req := coord.QueryRequest{Where: `[["a","=",1],["b","=",1],` + c[0] + `]`, OrderBy: strings.Fields(c[1])}
			if page := must.Value(d.page(req))(t); page.Index.String() != c[2] {
				t.Errorf("%s by %q uses %s, want %s", c[0], c[1], page.Index, c[2])
			}
		}
	})
}

func TestQuery_MaxVisitedIsTheMostEntriesThatAWalkPasses(t *testing.T) {
	withDocuments(t, 3, []string{"d/ a"}, func(t *testing.T, d documents) {
		d.fill(60, func(i int) string { return fmt.Sprintf(`{"a":%d,"b":%d}`, i%2, i) })
		for _, c := range []struct {
			req     coord.QueryRequest
			entries int
			remedy  string
		}{
			{coord.QueryRequest{Where: `[["b","=",9]]`}, 60, " d/ b"},
			{coord.QueryRequest{Where: `[["b","=",9]]`, Limit: 1}, 10, " d/ b"},
			{coord.QueryRequest{Where: `[["a","=",1]]`, OrderBy: []string{"b"}, Limit: 1}, 30, " d/ a b"},
			{coord.QueryRequest{Where: `[["a","=",1]]`, CountUpTo: 20, Limit: 1}, 20, "=, in or a bound"},
		} {
			c.req.MaxVisited = c.entries
			must.Value(d.page(c.req))(t)
			c.req.MaxVisited--
			_, err := d.page(c.req)
			if !errors.Is(err, coord.ErrQueryTooCostly) || !strings.HasSuffix(err.Error(), c.remedy) {
				t.Errorf("%+v: %v", c.req, err)
			}
		}
	})
}

func TestQuery_WastefulPageAnswersWithAdvice(t *testing.T) {
	withDocuments(t, 3, []string{"d/ a"}, func(t *testing.T, d documents) {
		d.fill(1100, func(i int) string { return fmt.Sprintf(`{"a":1,"b":%d}`, i) })
		const one = `[["a","=",1],["b","=",7]]`
		for ending, req := range map[string]coord.QueryRequest{
			" d/ a b":          {Where: one},
			" d/ b":            {OrderBy: []string{"b"}, MaxVisited: 2000, Limit: 10},
			"=, in or a bound": {Where: `[["a","=",1],["b","contains","x"]]`},
		} {
			if page := must.Value(d.page(req))(t); !strings.HasSuffix(page.Advice, ending) {
				t.Errorf("%+v gets the advice %q", req, page.Advice)
			}
		}
		for _, req := range []coord.QueryRequest{
			{Where: one, Scan: true},
			{Where: one, Limit: 1},
			{Where: `[["a","=",1],["b","<",11]]`},
			{OrderBy: []string{"b"}, MaxVisited: 2000, Limit: 1, CountUpTo: 11},
		} {
			if page := must.Value(d.page(req))(t); page.Advice != "" {
				t.Errorf("%+v gets the advice %q", req, page.Advice)
			}
		}
		if advised := d.Queries.Advised.Load(); advised != 3 {
			t.Errorf("the metric counts %d pages with advice", advised)
		}
	})
}

func TestQuery_PagesByKeyDoNotWalkAllMatchesAgain(t *testing.T) {
	withDocuments(t, 3, []string{"d/ a"}, func(t *testing.T, d documents) {
		d.fill(1000, func(i int) string { return fmt.Sprintf(`{"a":%d}`, i*7%1000) })
		for _, matches := range []int{1000, 300, 15} {
			req := coord.QueryRequest{Where: fmt.Sprintf(`[["a","<",%d]]`, matches), ByKey: true, Limit: 10}
			found, visited := 0, 0
			for more := true; more; {
				page := must.Value(d.page(req))(t)
				found += page.Count
				visited += page.Cost.Visited
				more = page.Next != nil
				if more {
					req.AfterKey = page.Keys[page.Count-1]
				}
			}
			if found != matches || visited > 10*matches {
				t.Errorf("the pages find %d of %d keys, and visit %d entries", found, matches, visited)
			}
		}
	})
}

func TestQuery_SortOfLargeValuesEndsItsPageAtItsBytes(t *testing.T) {
	withDocuments(t, 3, nil, func(t *testing.T, d documents) {
		const size = 1 << 20
		d.fill(12, func(i int) string { return fmt.Sprintf(`{"a":%2d}`, i) + strings.Repeat(" ", size) })
		for _, order := range []string{"a", "-a"} {
			req := coord.QueryRequest{Scan: true, OrderBy: []string{order}, Values: true, Offset: 7}
			var values []string
			d.follow(req, func(page coord.QueryPage) {
				values = append(values, "|")
				for _, v := range page.Values {
					values = append(values, strings.Trim(string(v.Value), `{"a: }`))
				}
			})
			want := map[string]string{"a": "| 7 8 | 9 10 | 11", "-a": "| 4 3 | 2 1 | 0"}[order]
			if got := strings.Join(values, " "); got != want {
				t.Errorf("the pages by %s are %s, want %s", order, got, want)
			}
		}
	})
}

func (d documents) aggregate(req coord.QueryRequest) ([]coord.Group, error) {
	req.Tenant = cluster.Tenant
	req.Prefix = "d/"
	req.Count = true
	req.MaxVisited = 1000
	page, err := d.Queries.Query(d.t.Context(), coord.Free{}, req)
	return page.Groups, err
}

func TestQuery_AggregatesEqualThoseOfExactArithmetic(t *testing.T) {
	withDocuments(t, 3, nil, func(t *testing.T, d documents) {
		r := rand.New(rand.NewPCG(9, 10))
		rat := func(text string) *big.Rat {
			n, _ := new(big.Rat).SetString(text)
			return n
		}
		var amounts [4][]*big.Rat
		d.fill(300, func(int) string {
			group := r.IntN(len(amounts))
			amount := fmt.Sprint(r.Int64()-1<<62, []string{"", ".10", ".007", "e-30", "E2"}[r.IntN(5)])
			if r.IntN(5) == 0 {
				return fmt.Sprintf(`{"g":%d%s}`, group, []string{"", `,"n":null`}[r.IntN(2)])
			}
			amounts[group] = append(amounts[group], rat(amount))
			return fmt.Sprintf(`{"g":%d,"n":%s}`, group, amount)
		})

		n := []string{"n"}
		groups := must.Value(d.aggregate(coord.QueryRequest{GroupBy: []string{"g"}, Sum: n, Min: n, Max: n}))(t)
		for i, own := range amounts {
			sum := new(big.Rat)
			for _, amount := range own {
				sum.Add(sum, amount)
			}
			got := []*big.Rat{rat(groups[i].Sum["n"]), rat(groups[i].Min["n"]), rat(groups[i].Max["n"])}
			want := []*big.Rat{sum, slices.MinFunc(own, (*big.Rat).Cmp), slices.MaxFunc(own, (*big.Rat).Cmp)}
			if slices.CompareFunc(got, want, (*big.Rat).Cmp) != 0 {
				t.Errorf("the group %d has %v, want %v", i, got, want)
			}
		}
	})
}

func TestQuery_AggregateWithoutGroupsHasOneRow(t *testing.T) {
	withDocuments(t, 3, []string{"d/ a"}, func(t *testing.T, d documents) {
		d.put("d/0", `{"a":1,"items":[{"n":1.50},{"n":2},{}],"at":"2026-05-01T14:00:00+02:00"}`)
		d.put("d/1", `{"a":1,"items":[{"n":1.50}],"at":"2026-05-01T13:00:00Z"}`)
		for where, want := range map[string]string{
			`[["a","=",1]]`:   `[] 2 5.00 "2026-05-01T14:00:00+02:00" 2`,
			`[["a","=",2]]`:   `[] 0 0 null null`,
			`[["a","in",[]]]`: `[] 0 0 null null`,
		} {
			n := []string{"items[].n"}
			groups := must.Value(d.aggregate(coord.QueryRequest{Where: where, Sum: n, Min: []string{"at"}, Max: n}))(t)
			g := groups[0]
			got := fmt.Sprintf("%s %d %s %s %s", g.Values, g.Count, g.Sum[n[0]], g.Min["at"], g.Max[n[0]])
			if got != want || len(groups) != 1 {
				t.Errorf("%s has %d groups, and first %s, want %s", where, len(groups), got, want)
			}
		}
	})
}

func TestQuery_SumOfAnotherTypeFailsWithItsKey(t *testing.T) {
	withDocuments(t, 3, nil, func(t *testing.T, d documents) {
		for _, value := range []string{`"77"`, `true`, `{}`, `77e1000`} {
			d.put("d/odd", `{"n":`+value+`}`)
			_, err := d.aggregate(coord.QueryRequest{Sum: []string{"n"}})
			if text := fmt.Sprint(err); !errors.Is(err, coord.ErrNotANumber) || !strings.Contains(text, `"d/odd"`) ||
				strings.Contains(text, "77") {
				t.Errorf("a sum of %s: %v", value, err)
			}
		}
	})
}

func TestQuery_GroupsOfIndexedFieldsNeedFewValues(t *testing.T) {
	withDocuments(t, 3, []string{"d/ c", "d/ a b c"}, func(t *testing.T, d documents) {
		const keys, size = 900, 1000
		d.fill(keys, func(i int) string {
			a := []string{`1.0`, `"x"`, `null`}[i%3]
			padding := strings.Repeat(" ", size)
			return fmt.Sprintf(`{"a":%s,"b":"2026-05-0%dT02:00:00+02:00","c":%d}%s`, a, 1+i%7, i, padding)
		})
		for _, c := range []struct {
			where, by string
			skips     bool
		}{
			{``, "a", true},
			{``, "b a", true},
			{`[["a","=",1]]`, "a b", true},
			{`[["a","in",[1,"x"]]]`, "b", true},
			{`[["a","in",[1,"x"]]]`, "a", false},
			{`[["a","=",1],["c","!=",3]]`, "b", false},
			{``, "c", false},
		} {
			req := coord.QueryRequest{Where: c.where, GroupBy: strings.Fields(c.by), Count: true, Limit: keys}
			got := must.Value(d.page(req))(t)
			req.Scan = true
			if want := must.Value(d.page(req))(t).Groups; !reflect.DeepEqual(got.Groups, want) {
				t.Errorf("%+v has the groups %v, want %v", c, got.Groups, want)
			}
			if skips := got.Cost.Bytes < got.Count*size*2/3; skips != c.skips || got.Cost.Reads > 0 {
				t.Errorf("%+v costs %+v", c, got.Cost)
			}
		}
	})
}

package engine_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/coord/term"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/fakemeter"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// documents is a cluster with JSON values.
type documents struct {
	*engine.Coordinator
	t *testing.T
}

// withDocuments runs a test on some nodes, with indexes such as "order/ status placed".
func withDocuments(t *testing.T, nodes int, indexes []string, test func(*testing.T, documents)) {
	run(t, func(t *testing.T) {
		d := documents{start(newCluster(t, nodes), nil), t}
		for _, index := range indexes {
			d.declare(index)
		}
		test(t, d)
	})
}

func indexNamed(name string) coord.Index {
	words := strings.Fields(name)
	return coord.Index{Tenants: coord.AllTenants, Prefix: words[0], Fields: words[1:]}
}

func (d documents) declare(index string) {
	must.Succeed(d.t, d.Indexes.Create(d.t.Context(), indexNamed(index)))
	time.Sleep(time.Second)
}

func (d documents) put(key, value string) { put(d.t, d.Coordinator, key, value, coord.All) }

// page asks for one page. The default prefix is "d/", and the default limit 100.
func (d documents) page(req coord.QueryRequest) (coord.QueryPage, error) {
	req.Tenant = cluster.Tenant
	req.Prefix = cmp.Or(req.Prefix, "d/")
	req.Limit = cmp.Or(req.Limit, 100)
	return d.Queries.Query(d.t.Context(), coord.Free{}, req)
}

// all joins all pages.
func (d documents) all(req coord.QueryRequest) (all coord.QueryPage) {
	d.t.Helper()
	for {
		page := must.Value(d.page(req))(d.t)
		all.Keys = append(all.Keys, page.Keys...)
		all.Values = append(all.Values, page.Values...)
		all.Count += page.Count
		if page.Next == nil {
			return all
		}
		req.After = page.Next
	}
}

// want checks which keys under "d/" an index and a scan find, in both directions and in short pages.
func (d documents) want(where, names string) {
	d.t.Helper()
	for i := range 4 {
		req := coord.QueryRequest{Where: where, Limit: 1, Scan: i < 2, Reverse: i%2 == 1}
		keys := slices.Sorted(slices.Values(d.all(req).Keys))
		req.Count = true
		if got := strings.ReplaceAll(strings.Join(keys, " "), "d/", ""); got != names || d.all(req).Count != len(keys) {
			d.t.Errorf("%+v finds %q and counts %d, want %q", req, got, d.all(req).Count, names)
		}
	}
}

// Each case is a mistake that the indexes of another store have made.
func TestQuery_AvoidsKnownMistakes(t *testing.T) {
	for name, c := range map[string]struct{ index, values, where, want string }{
		"many ties below the bound":   {"a", `0 0 0 0 1`, `[["a",">",0]]`, "4"},
		"a missing field is not less": {"b", `0`, `[["b","<",5]]`, ""},
		"ties at the bounds":          {"a", `1 1 2 2 3`, `[["a",">=",1],["a","<=",2]]`, "0 1 2 3"},
		"nothing is converted":        {"a", `1.4 "1" true 1`, `{"a":1}`, "3"},
		"a fraction bounds integers":  {"a", `2 3`, `[["a",">=",2.5]]`, "1"},
		"two conditions on a field":   {"a", `1 2 3`, `[["a","in",[1,2]],["a","!=",1]]`, "1"},
		"a key with several elements": {"a[]", `[1,2,2,3] []`, `[["a[]","in",[1,2,3]],["a[]",">",0]]`, "0"},
		"an exponent":                 {"a", `1.1e2 110 110.00000000000001`, `{"a":110}`, "0 1"},
		"integers beyond a float's":   {"a", `9007199254740992 9007199254740993`, `{"a":9007199254740993}`, "1"},
		"an instant in another zone":  {"a", `"2026-05-01T14:00:00+02:00"`, `{"a":"2026-05-01T12:00:00Z"}`, "0"},
	} {
		t.Run(name, func(t *testing.T) {
			withDocuments(t, 3, []string{"d/ " + c.index}, func(_ *testing.T, d documents) {
				for i, value := range strings.Fields(c.values) {
					d.put(fmt.Sprint("d/", i), `{"a":`+value+`}`)
				}
				d.want(c.where, c.want)
			})
		})
	}
}

func TestQuery_EmptyArrayHidesNoKey(t *testing.T) {
	withDocuments(t, 3, []string{"d/ a tags[]", "d/ a b"}, func(_ *testing.T, d documents) {
		d.put("d/0", `{"a":1,"tags":[]}`)
		d.want(`{"a":1}`, "0")
	})
}

func TestQuery_NoEntryOutlastsItsValue(t *testing.T) {
	withDocuments(t, 3, []string{"d/ a", "d/ b"}, func(t *testing.T, d documents) {
		const old = `{"a":1,"b":1}`
		d.put("d/deleted", old)
		d.put("d/null", old)
		expiring := coord.WriteRequest{Tenant: cluster.Tenant, Key: "d/expired", Value: []byte(old), TTL: time.Second}
		must.Value(d.KV.Write(t.Context(), coord.Free{}, expiring))(t)
		d.want(`{"a":1}`, "deleted expired null")
		d.want(`{"b":1}`, "deleted expired null")

		remove(t, d.Coordinator, "d/deleted", coord.All)
		d.put("d/null", `{"a":null}`)
		time.Sleep(time.Second)
		d.want(`{"a":1}`, "")

		d.put("d/deleted", `{"b":2}`)
		d.put("d/expired", `{"b":2}`)
		d.want(`{"b":1}`, "")
		d.want(`{"b":2}`, "deleted expired")
	})
}

func TestQuery_UpdateIsIndexedByItsResult(t *testing.T) {
	withDocuments(t, 3, []string{"d/ a"}, func(t *testing.T, d documents) {
		d.put("d/0", `{"a":5}`)
		increment := func(found coord.State, _ time.Time) (coord.Mutation, any) {
			value := slices.Clone(found.Value)
			value[len(value)-2]++
			return coord.Mutation{Kind: coord.MutationSet, Value: value}, nil
		}
		req := coord.UpdateRequest{Tenant: cluster.Tenant, Key: "d/0", Update: increment, NeedsValue: true}
		must.Value(d.Writes.Update(t.Context(), coord.Free{}, req))(t)
		d.want(`{"a":6}`, "0")
		d.want(`[["a","<",6]]`, "")
	})
}

func TestQuery_TakesTheOldestIndexThatFixesMostFields(t *testing.T) {
	indexes := []string{"d/ c", "d/ a c", "d/ a b c", "d/ a d"}
	withDocuments(t, 3, indexes, func(t *testing.T, d documents) {
		for _, c := range [][3]string{
			{``, "c", "d/ c"},
			{`{"a":1}`, "", "d/ a c"},
			{`{"a":1,"e":2}`, "c", "d/ a c"},
			{`[["a","=",1],["b","in",[1,2]]]`, "c", "d/ a b c"},
			{`[["a","in",[1,2]],["b","in",[1,2]]]`, "c", "d/ a c"},
			{`[["a",">",1]]`, "c", "d/ c"},
			{`[["a","in",[1,2]]]`, "a d", "d/ a d"},
		} {
			page := must.Value(d.page(coord.QueryRequest{Where: c[0], OrderBy: strings.Fields(c[1])}))(t)
			if page.Index.String() != c[2] {
				t.Errorf("%s by %q uses %s, want %s", c[0], c[1], page.Index, c[2])
			}
		}
	})
}

func TestQuery_WildcardGivesEachPartItsOwnIndex(t *testing.T) {
	withDocuments(t, 3, []string{"user/*/order/ a"}, func(t *testing.T, d documents) {
		for _, key := range []string{"user/7/order/1", "user/77/order/1", "user/7/cart/1", "user/7/8/order/1"} {
			d.put(key, `{"a":1}`)
		}
		page := must.Value(d.page(coord.QueryRequest{Prefix: "user/7/order/", Where: `{"a":1}`}))(t)
		if !slices.Equal(page.Keys, []string{"user/7/order/1"}) || page.Cost.Visited != 1 {
			t.Errorf("the query finds %q, and visits %d entries", page.Keys, page.Cost.Visited)
		}
		for _, prefix := range []string{"user/", "user/7/", "user/7/order/1", "user/*/order/"} {
			if _, err := d.page(coord.QueryRequest{Prefix: prefix, Where: `{"a":1}`}); err == nil {
				t.Errorf("the index serves the prefix %s", prefix)
			}
		}
	})
}

func TestQuery_CursorBelongsToItsQueryAndIndex(t *testing.T) {
	withDocuments(t, 3, []string{"d/ a"}, func(t *testing.T, d documents) {
		d.put("d/0", `{"a":1,"b":1}`)
		d.put("d/1", `{"a":1,"b":1}`)
		next := must.Value(d.page(coord.QueryRequest{Where: `{"a":1,"b":1}`, Limit: 1}))(t).Next
		d.declare("d/ a b")

		req := coord.QueryRequest{Where: `[["b","=",1.0],["a","=",1]]`, After: next}
		if page := must.Value(d.page(req))(t); page.Index.String() != "d/ a" || page.Count != 1 {
			t.Errorf("the second page has %q from %s", page.Keys, page.Index)
		}
		other := coord.QueryRequest{Where: `{"a":1}`, After: next}
		if _, err := d.page(other); !errors.Is(err, coord.ErrInvalidRequest) {
			t.Errorf("with other conditions: %v", err)
		}
		must.Succeed(t, d.Indexes.Delete(t.Context(), indexNamed("d/ a")))
		if _, err := d.page(req); !errors.Is(err, coord.ErrIndexNotFound) {
			t.Errorf("without the index: %v", err)
		}
	})
}

func TestQuery_CostFollowsTheResult(t *testing.T) {
	withDocuments(t, 3, []string{"d/ a b"}, func(t *testing.T, d documents) {
		const size = len(`{"a":1,"b":100}`)
		for i := range 200 {
			d.put(fmt.Sprint("d/", i), fmt.Sprintf(`{"a":%d,"b":%d}`, i%2, 100+i))
		}
		time.Sleep(time.Second) // In virtual time. A range that has just changed is scanned twice.
		for want, req := range map[coord.QueryCost]coord.QueryRequest{
			{Visited: 10, Bytes: 10 * size}:   {Where: `{"a":1}`, Limit: 10, Values: true, Reverse: true},
			{Visited: 25}:                     {Where: `[["a","=",1],["b","<",150]]`, Count: true},
			{Visited: 100, Bytes: 100 * size}: {Where: `{"a":1,"c":1}`, Count: true},
			{}:                                {Where: `[["a","in",[]]]`},
		} {
			req.Tenant = cluster.Tenant
			req.Prefix = "d/"
			req.Limit = cmp.Or(req.Limit, coord.MaxScanPage)
			got := must.Value(d.Queries.Query(t.Context(), new(fakemeter.Meter), req))(t).Cost
			entries := got.Bytes - want.Bytes - len(req.Where)
			got.Bytes = want.Bytes
			got.Rounds = 0
			if got != want || entries < want.Visited*len("d/1") || entries > want.Visited*size {
				t.Errorf("%s costs %+v and %d bytes of entries, want %+v", req.Where, got, entries, want)
			}
		}
	})
}

func TestQuery_LargeValuesShortenAPage(t *testing.T) {
	withDocuments(t, 3, []string{"d/ a"}, func(t *testing.T, d documents) {
		for i := range 3 {
			d.put(fmt.Sprint("d/", i), strings.Repeat(" ", 2<<20)+`{"a":1}`)
		}
		for _, scan := range []bool{false, true} {
			req := coord.QueryRequest{Where: `{"a":1}`, Values: true, Scan: scan}
			page := must.Value(d.page(req))(t)
			if all := d.all(req); len(page.Values) != 1 || page.Cost.Reads > 3 || len(all.Values) != 3 {
				t.Errorf("the first page has %d of %d values, for %+v", len(page.Values), len(all.Values), page.Cost)
			}
		}
	})
}

// A query that finds no index gets the one that its error suggests.
func TestQuery_RandomQueriesEqualTheirScans(t *testing.T) {
	withDocuments(t, 8, nil, func(t *testing.T, d documents) {
		r := rand.New(rand.NewPCG(5, 6))
		pick := func(choices ...string) string { return choices[r.IntN(len(choices))] }
		value := func() string { return pick(`-1`, `0`, `1`, `1.5`, `"a"`, `"ab"`, `null`, `true`) }
		for range 200 {
			tags := pick(``, value(), value()+","+value(), value())
			if r.IntN(40) == 0 {
				tags = strings.Repeat("7,", 300) + value()
			}
			padding := strings.Repeat(" ", r.IntN(8)/7*coord.ShortValueBytes)
			document := fmt.Sprintf(`{"a":%s,"b":%s,"t":[%s]}`, value(), value(), tags)
			d.put(fmt.Sprint("d/", r.IntN(120)), document+padding)
		}

		for range 80 {
			var conditions []string
			for _, field := range r.Perm(3)[:r.IntN(4)] {
				bound := fmt.Sprintf(`%q,%s`, pick("<", "<=", ">", ">=", "!="), value())
				test := pick(`"=",`+value(), bound, `"in",[`+value()+`,`+value()+`]`, `"starts_with","a"`)
				name := []string{"a", "b", "t[]"}[field]
				conditions = append(conditions, fmt.Sprintf(`[%q,%s,"nullable"]`, name, test))
			}
			d.wantSameAsScan(coord.QueryRequest{
				Where: "[" + strings.Join(conditions, ",") + "]", OrderBy: strings.Fields(pick("", "a", "b", "b a")),
				Reverse: r.IntN(2) == 0, Values: r.IntN(2) == 0, Limit: 1 + r.IntN(30),
			})
		}
	})
}

func (d documents) wantSameAsScan(req coord.QueryRequest) {
	_, err := d.page(req)
	_, fields, suggested := strings.Cut(err.Error(), " d/ ")
	if !suggested {
		return
	}
	index := "d/ " + strings.ReplaceAll(fields, "'", "")
	d.declare(index)
	got := d.all(req).Keys
	must.Succeed(d.t, d.Indexes.Delete(d.t.Context(), indexNamed(index)))
	if len(req.OrderBy) == 0 {
		slices.Sort(got)
	} else if req.Reverse {
		slices.Reverse(got)
	}

	scan := d.all(coord.QueryRequest{Where: req.Where, Scan: true, Values: true})
	places := map[string]string{}
	for i, key := range scan.Keys {
		var document term.Document
		document.Read(scan.Values[i].Value, req.OrderBy)
		places[key] = document.Join(req.OrderBy)
	}
	slices.SortStableFunc(scan.Keys, func(a, b string) int { return cmp.Compare(places[a], places[b]) })
	if !slices.Equal(got, scan.Keys) {
		d.t.Errorf("%+v by %s:\ngot  %q\nwant %q", req, index, got, scan.Keys)
	}
}

func TestQuery_NoKeyIsInTooManyIndexes(t *testing.T) {
	withDocuments(t, 3, nil, func(t *testing.T, d documents) {
		create := func(tenants coord.TenantPattern, prefix string, field int) error {
			x := coord.Index{Tenants: tenants, Prefix: prefix, Fields: []string{fmt.Sprint("f", field)}}
			return d.Indexes.Create(t.Context(), x)
		}
		for i := range coord.MaxIndexesPerKey / 2 {
			must.Succeed(t, errors.Join(create("*", "user/*/order/", i), create("shop-*", "user/7", i)))
		}
		epoch := d.Cluster.View().Topology.Epoch

		for _, c := range []struct {
			tenants coord.TenantPattern
			prefix  string
			fits    bool
		}{
			{"shop-1", "", false},
			{"s*", "*/77/order/1", false},
			{"shop", "", true},
			{"*", "user/8/", true},
			{"*", "user/7/cart/", true},
			{"*", "user/*/order/", true}, // It exists already.
		} {
			if err := create(c.tenants, c.prefix, 0); (err == nil) != c.fits {
				t.Errorf("%+v: %v", c, err)
			}
		}
		if d.Cluster.View().Topology.Epoch != epoch {
			t.Error("a definition has raised the epoch")
		}
	})
}

func TestQuery_StatusShowsAStuckBuild(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		d := documents{start(c, nil), t}
		c.Node("n1").SetFree(0.5)
		c.Node("n2").SetFree(0.5)
		c.Until("the disks are full", func() bool {
			return c.Node("n1").Store().Stats().DiskFull && c.Node("n2").Store().Stats().DiskFull
		})

		d.declare("d/ a")
		id := d.Indexes.Known()[0].ID()
		c.Until("the status shows it", func() bool { return d.Status(t.Context()).Nodes[0].Index(id).Stuck != "" })
		if d.Indexes.List(t.Context())[0].Usable {
			t.Error("the index is usable with one of three nodes")
		}
		c.Node("n2").SetFree(100)
		c.Until("the index is usable", func() bool { return d.Indexes.List(t.Context())[0].Usable })
	})
}

func TestQuery_LargeGroupsAreShownInACPUSlot(t *testing.T) {
	withDocuments(t, 3, nil, func(t *testing.T, d documents) {
		d.put("d/0", fmt.Sprintf(`{"a":%q}`, strings.Repeat("x", coord.CheapBytes)))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		req := coord.QueryRequest{Tenant: cluster.Tenant, Scan: true, Count: true, GroupBy: []string{"a"}}
		busy := &fakemeter.Meter{NoCPU: coord.ErrOverloaded}
		if page, err := d.Queries.Query(ctx, busy, req); !errors.Is(err, coord.ErrOverloaded) {
			t.Errorf("without a CPU slot, the query finds %d groups, with error %v", len(page.Groups), err)
		}
	})
}

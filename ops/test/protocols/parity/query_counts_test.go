package parity

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func showGroups(page listedPage) string {
	var groups []string
	for _, g := range page.Groups {
		groups = append(groups, fmt.Sprint(string(g.Values), g.Count))
	}
	return strings.Join(groups, " ")
}

func TestGroupsAreAlikeOnEveryRoute(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		s.createIndex("d/", "n")
		s.putDocument("d/1", `{"n":1,"by":1.0,"items":[{"sku":"b"},{"sku":"a"},{"sku":"\u0061"}]}`)
		s.putDocument("d/2", `{"n":2,"by":1,"items":[{"sku":"b"}]}`)
		s.putDocument("d/3", `{"n":3,"by":9007199254740993,"items":[]}`)
		s.putDocument("d/4", `{"n":4,"items":[{}]}`)
		for route, query := range queriers(s, "") {
			for fields, want := range map[string]string{
				`"by"`:                   `[null]1 [1.0]2 [9007199254740993]1`,
				`"items[].sku"`:          `[null]1 ["a"]1 ["b"]2`,
				`"by","items[].sku","x"`: `[null,null,null]1 [1.0,"a",null]1 [1.0,"b",null]2`,
			} {
				for _, how := range []string{"", `,"scan":true`} {
					page, failed := query(`{}`, `"prefix":"d/","count":true,"count_by":[`+fields+`]`+how)
					if got := showGroups(page); got != want || page.Count != 4 {
						s.t.Errorf("%s by %s%s: %s of %d keys, %+v", route, fields, how, got, page.Count, failed)
					}
				}
			}
		}
	})
}

func TestGroupedCountIsWholeOrAnError(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		s.putDocument("d/1", `{"a":1}`)
		s.putDocument("d/2", `{"a":{"secret":1},"many":[`+strings.Join(numbered("", coord.MaxGroups+1), ",")+`]}`)
		long := strings.Repeat("x", 4000)
		s.putDocument("d/3", `{"long":"`+long+`","some":[`+strings.Join(numbered("", 999), ",")+`]}`)
		query := queriers(s, "")["gRPC"]
		for fields, want := range map[string]string{
			`"count":true,"count_by":["a"]`:             `in the key "d/2", the field "a" is an object`,
			`"count":true,"count_by":["many[]"]`:        "more than 10000 groups",
			`"count":true,"count_by":["long","some[]"]`: `the groups of the key "d/3" have`,
			`"count":true,"count_by":["a[]","b[].c"]`:   "several fields with []",
			`"count":true,"count_by":["a","b","c","d"]`: "want at most 3",
			`"count_by":["a"]`:                          "want count too",
		} {
			_, r := query(`{}`, `"prefix":"d/","scan":true,`+fields)
			leaks := strings.Contains(r.message, "secret")
			if r.reason != "INVALID_REQUEST" || !strings.Contains(r.message, want) || leaks {
				s.t.Errorf("%s: %+v, want %s", fields, r, want)
			}
		}
	})
}

func TestShortCountHasAllGroupsOrNone(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		for i := range 5 {
			s.putDocument(fmt.Sprint("d/", i), fmt.Sprintf(`{"a":"%d%s"}`, i, strings.Repeat("x", 100_000)))
		}
		page, _ := queriers(s, "")["Pipeline"](`{}`, `"prefix":"d/","scan":true,"count":true,"count_by":["a"]`)
		if len(page.Groups) != 0 || page.Next != "" {
			s.t.Errorf("a short page has %d groups of 100 kB, and the token %q", len(page.Groups), page.Next)
		}
	})
}

func TestCountNeedsNoCondition(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		s.createIndex("d/", "tags[]")
		s.putDocument("d/1", `{}`)
		s.putDocument("d/2", `{"a":[],"tags":[1,2]}`)
		s.putDocument("d/3", `no object`)
		query := queriers(s, "")["gRPC"]
		if _, r := query("", `"prefix":"d/","count":true`); r.reason != "INDEX_NOT_FOUND" {
			s.t.Errorf("an index with [] serves the count: %+v", r)
		}

		s.createIndex("d/", "a", "b")
		s.Until("the count works", func() bool {
			page, _ := query("", `"prefix":"d/","count":true`)
			return page.Count == 2 && page.Index == "d/ a b"
		})
	})
}

func TestMissingIndexGivesOnlyAdviceThatItsCallerCanFollow(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		query := queriers(s, "")["gRPC"]
		for _, c := range []struct{ where, fields, ending, never string }{
			{``, `"prefix":"d/","count":true`, "set scan to read all keys of the prefix", "order_by"},
			{`[["a","!=",1]]`, `"prefix":"d/","count":true`, "set scan to read all keys of the prefix", "order_by"},
			{`{"a":1}`, `"prefix":"d/","count":true`, "index create -tenants t d/ a", "order_by"},
			{`{"a[].b":1}`, `"prefix":"d/","order_by":["c"]`, "index create -tenants t d/ 'a[].b' c", "order_by"},
			{`{"a":1}`, `"prefix":"d*"`, "set scan to read all keys of the prefix", "index create"},
		} {
			_, r := query(c.where, c.fields)
			misleads := strings.Contains(r.message, c.never)
			if r.reason != "INDEX_NOT_FOUND" || !strings.HasSuffix(r.message, c.ending) || misleads {
				s.t.Errorf("%s with %s: %+v", c.where, c.fields, r)
			}
		}
	})
}

func manyAuthors(count int) string {
	return `[["author","in",[` + strings.Join(numbered("", count), ",") + `]]]`
}

func TestFeedOfManyAuthorsIsOnePage(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		s.createIndex("d/", "author", "at")
		for i := range 300 {
			s.putDocument(fmt.Sprint("d/", i), fmt.Sprintf(`{"author":%d,"at":%d}`, i%250, i))
		}
		for route, query := range queriers(s, "") {
			page, r := query(manyAuthors(200), `"prefix":"d/","order_by":["at"],"reverse":true,"limit":20`)
			if len(page.Keys) != 20 || page.Keys[0] != "d/299" || page.Keys[19] != "d/280" || page.Visited < 200 {
				s.t.Errorf("%s: %q after %d visits, %+v", route, page.Keys, page.Visited, r)
			}
		}
	})
}

func TestResponseNamesTheFailedComparison(t *testing.T) {
	withGRPC(t, settings{}, func(s *site, c *grpcClient) {
		s.Put("b", "1")
		absent := func(key string) *pb.Comparison {
			return &pb.Comparison{Key: key, Test: &pb.Comparison_Absent{Absent: true}}
		}
		req := &pb.TransactRequest{TenantId: cluster.Tenant, Compare: []*pb.Comparison{absent("a")}}
		if got := must.Value(c.stub.Transact(c.ctx, req))(s.t); got.FailedComparison != nil {
			s.t.Errorf("all comparisons hold: %v", got)
		}
		req.Compare = append(req.Compare, absent("b"), absent("c"))
		if got := must.Value(c.stub.Transact(c.ctx, req))(s.t); got.GetFailedComparison() != 1 {
			s.t.Errorf("the second comparison fails: %v", got)
		}

		_, body, _ := connectHTTP(s, "").(*httpClient).do("POST", tenantPath+"/transactions",
			`{"compare":[{"key":"b","absent":true}]}`, "Content-Type", "application/json")
		if !strings.Contains(body, `"failed_comparison":0`) {
			s.t.Errorf("the first comparison fails: %s", body)
		}
	})
}

package parity

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

func overGRPC(route string) bool { return route == "gRPC" || route == "Pipeline" }

// including spells the field include for a route, given the fields of one reference with the name "by".
func including(route, prefix, fields string) string {
	if overGRPC(route) {
		return fmt.Sprintf(`"include":[{"name":"by","prefix":%q,"fields":[%s]}]`, prefix, fields)
	}
	return fmt.Sprintf(`"include":{"by":[%s]}`, strings.TrimSuffix(fmt.Sprintf("%q,%s", prefix, fields), ","))
}

// among spells the field keys for a route.
func among(route, keys string) string {
	if overGRPC(route) {
		return `"keys":{"names":[` + keys + `]}`
	}
	return `"keys":[` + keys + `]`
}

func TestPageComesWithItsTotalAndItsRecordsByEveryRoute(t *testing.T) {
	withRedis(t, settings{}, func(s *site, redis *redisClient) {
		for i, author := range []string{`"a/b"`, `7.0`, `null`, `"gone"`, `"a/b"`, `"set"`, `"unseen"`} {
			s.putDocument(fmt.Sprint("post/", i), fmt.Sprintf(`{"likes":%d,"org":"x","author":%s}`, 9-i, author))
		}
		for _, key := range []string{"user/x/a~2Fb", "user/x/=a7", "user/x/unseen"} {
			s.putDocument(key, key[len("user/x/"):])
		}
		redis.pipeline([]string{"SADD", "user/x/set", "m"})

		for route, query := range queriers(s, "") {
			page, failed := query(`[]`, `"prefix":"post/","order_by":["-likes"],"max_visited":7,"limit":6,`+
				`"count_up_to":100,`+including(route, "user/", `"org","author"`))
			if failed.reason != "" {
				s.t.Fatalf("%s: %+v", route, failed)
			}
			got := fmt.Sprintf("%d of %d, %d values: %q",
				page.Count, *page.Total, len(page.Values), page.Included["by"])
			for _, r := range page.Records {
				got += fmt.Sprintf(" %s=%s%s", r.Key, r.Type, r.Value)
				if r.Version == "" {
					s.t.Errorf("%s: %s has no version", route, r.Key)
				}
			}
			const want = `6 of 7, 0 values: ["user/x/a~2Fb" "user/x/=a7" "" "" "user/x/a~2Fb" "user/x/set"] ` +
				`user/x/=a7==a7 user/x/a~2Fb=a~2Fb user/x/set=set["m"]`
			if got != want {
				s.t.Errorf("%s:\ngot  %s\nwant %s", route, got, want)
			}
		}
	})
}

func TestIncludeFindsEitherSpellingOfAnInteger(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		for i, author := range []string{`1`, `2`, `3`, `"2"`, `"3"`, `-4`, `5`, `"01"`, `6`} {
			s.putDocument(fmt.Sprint("post/", i), `{"org":9,"author":`+author+`}`)
		}
		for _, key := range strings.Fields("u:1 u:=a2 u:3 u:=a3 u:-4 u:6 u:=a6 m/=a9/1 m/9/2 m/9/=a3") {
			s.putDocument(key, key)
		}
		for route, query := range queriers(s, "") {
			for include, want := range map[string]string{
				including(route, "u:", `"author"`): "u:1,u:=a2,u:=a3,u:=a2,u:3,u:-4,,,u:=a6 " +
					"u:-4 u:1 u:3 u:=a2 u:=a3 u:=a6",
				including(route, "m/", `"org","author"`): "m/=a9/1,m/9/2,m/9/=a3,m/9/2,m/9/=a3,,,, " +
					"m/9/2 m/9/=a3 m/=a9/1",
			} {
				page, failed := query(`[]`, `"prefix":"post/","scan":true,`+include)
				got := strings.Join(page.Included["by"], ",")
				for _, r := range page.Records {
					got += fmt.Sprintf(" %s", r.Value)
				}
				if got != want {
					s.t.Errorf("%s: %+v\ngot  %s\nwant %s", route, failed, got, want)
				}
			}
		}
	})
}

func TestIncludeSkipsASpellingOutsideTheGrant(t *testing.T) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		s := newGuardedSite(t)
		for _, id := range []string{"1", "2"} {
			s.putDocument("user/"+id, "{}")
			s.putDocument("post/"+id, `{"author":`+id+`}`)
		}
		for route, query := range queriers(s, s.sign(granting("read:post/", "read:user/=a", "read:user/2"))) {
			page, failed := query(`[]`, `"prefix":"post/","scan":true,`+including(route, "user/", `"author"`))
			if got := strings.Join(page.Included["by"], ","); got != ",user/2" || len(page.Records) != 1 {
				t.Errorf("%s: the page is %+v, with %+v", route, page, failed)
			}
		}
	})
}

func TestIncludedKeyOutsideTheGrantFailsThePage(t *testing.T) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		s := newGuardedSite(t)
		for _, user := range []string{"ada", "bob"} {
			s.putDocument("user/"+user, "{}")
		}
		for _, author := range []string{"ada", "bob", "absent"} {
			s.putDocument("post/"+author, `{"author":"`+author+`"}`)
		}
		for route, query := range queriers(s, s.sign(granting("read:post/", "read:user/ada"))) {
			fields := `"prefix":"post/","scan":true,` + including(route, "user/", `"author"`)
			if own, failed := query(`[["author","=","ada"]]`, fields); len(own.Records) != 1 {
				t.Errorf("%s: within the grant, the page is %+v, with %+v", route, own, failed)
			}
			for _, other := range []string{"bob", "absent"} {
				page, failed := query(`[["author","in",["ada","`+other+`"]]]`, fields)
				if failed.reason != "FORBIDDEN" || len(page.Keys)+len(page.Records) > 0 {
					t.Errorf("%s: with %s, the page is %+v, with %+v", route, other, page, failed)
				}
			}
		}
	})
}

func TestNamedKeysAreTheOnlyCandidates(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		for i := range 4 {
			s.putDocument(fmt.Sprint("d/", i), fmt.Sprintf(`{"n":%d}`, i))
		}
		for route, query := range queriers(s, "") {
			for keys, want := range map[string]string{`"d/1","d/3","d/0","d/absent","d/3"`: "[d/3 d/1]", ``: "[]"} {
				page, failed := query(`[["n",">",0]]`, `"prefix":"d/","order_by":["-n"],`+among(route, keys))
				if got := fmt.Sprint(page.Keys); got != want || failed.reason != "" {
					s.t.Errorf("%s: among %s, got %s and %+v, want %s", route, keys, got, failed, want)
				}
			}
		}
	})
}

func TestAggregatesAreTheSameByEveryRoute(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		for i, value := range []string{`"no","n":0.10,"t":"B"`, `"no","n":0.2,"t":"a"`, `"se"`} {
			s.putDocument(fmt.Sprint("d/", i), `{"c":`+value+`}`)
		}
		for route, query := range queriers(s, "") {
			page, _ := query(`[]`, `"scan":true,"count":true,"count_by":["c"],`+
				`"sum":["n"],"min":["t[nocase]"],"max":["n"]`)
			got := ""
			for _, g := range page.Groups {
				got += fmt.Sprintf("%s %d %s %s %s; ", g.Values, g.Count, g.Sum["n"], g.Min["t[nocase]"], g.Max["n"])
			}
			if want := `["no"] 2 0.30 "a" 0.2; ["se"] 1 0 null null; `; got != want {
				s.t.Errorf("%s: got %s, want %s", route, got, want)
			}
		}
	})
}

func TestFaultyRequestsForResultsAreRefusedByEveryRoute(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		s.putDocument("d/0", `{"n":1.5,"t":"x"}`)
		s.putDocument("d/1", `{}`)
		for route, query := range queriers(s, "") {
			const invalid, scan = "INVALID_REQUEST", `"scan":true,`
			first, _ := query(`[]`, `"prefix":"d/","scan":true,"limit":1`)
			for fields, want := range map[string]string{
				`"max_visited":1`:                 "QUERY_TOO_COSTLY",
				`"order_by":["-n","t"]`:           "INDEX_NOT_FOUND",
				scan + `"count":true,"sum":["t"]`: "NOT_A_NUMBER",

				`"max_visited":-1`:          invalid,
				scan + `"order_by":["--n"]`: invalid,
				scan + `"sum":["n"]`:        invalid,

				scan + `"count":true,"count_up_to":1`:                              invalid,
				scan + `"count_up_to":1,"page_token":"` + first.Next + `"`:         invalid,
				scan + `"count":true,"count_by":["a[].b"],"sum":["a[].c"]`:         invalid,
				scan + `"count":true,"min":["n"` + strings.Repeat(`,"n"`, 8) + `]`: invalid,
				among(route, `"e/0"`):                                  invalid,
				among(route, `"d/\u0000"`):                             invalid,
				among(route, `"d/0"`+strings.Repeat(`,"d/0"`, 1000)):   invalid,
				scan + including(route, "u/", ``):                      invalid,
				scan + including(route, "u/", `"n"`):                   invalid,
				scan + including(route, "u/", `"t[]"`):                 invalid,
				scan + `"count":true,` + including(route, "u/", `"t"`): invalid,
			} {
				if _, failed := query(`[]`, `"prefix":"d/",`+fields); failed.reason != want {
					s.t.Errorf("%s: %.80s gives %+v, want %s", route, fields, failed, want)
				}
			}
		}
	})
}

func TestIncludedRecordsBeyondTheirBytesFailThePage(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		for _, name := range []string{"a", "b"} {
			s.putDocument("d/"+name, `{"u":"`+name+`"}`)
			s.putDocument("u/"+name, strings.Repeat(" ", 2<<20))
		}
		query := queriers(s, "")["HTTP"]
		fields := `"prefix":"d/","scan":true,` + including("HTTP", "u/", `"u"`)
		if _, failed := query(`[]`, fields); !strings.Contains(failed.message, "3 MiB") {
			s.t.Errorf("a page with both records: %+v", failed)
		}
		if page, failed := query(`[]`, fields+`,"loop":true`); len(page.Records) != 2 {
			s.t.Errorf("a loop gets %d records, and %+v", len(page.Records), failed)
		}
	})
}

func TestEachNamedOrIncludedKeyCostsAGet(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		const keys, users = 20, 10
		var names []string
		for i := range keys {
			s.putDocument(fmt.Sprint("d/", i), fmt.Sprintf(`{"u":%d}`, i%users))
			s.putDocument(fmt.Sprint("u/=a", i%users), "{}")
			names = append(names, fmt.Sprintf(`"d/%d"`, i))
		}
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(scanRate))})

		for route, query := range queriers(s, "") {
			for fields, want := range map[string]int64{
				among(route, strings.Join(names, ",")):         keys,
				`"scan":true,` + including(route, "u/", `"u"`): users,
				// These keys are absent, so they are read again with their other spellings.
				`"scan":true,` + including(route, "v/", `"u"`): 3 * users,
			} {
				cost := int64(s.costOf(func() { query(`[]`, `"prefix":"d/",`+fields) }))
				if cost < want || cost > want+4 {
					s.t.Errorf("%s: %.40s costs %d operations, want about %d", route, fields, cost, want)
				}
			}
		}
	})
}

package parity

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func (c *grpcClient) queryDocuments(r *pb.QueryKeysRequest) (*pb.QueryKeysResponse, error) {
	r.TenantId = cluster.Tenant
	r.Prefix = "d/"
	return c.stub.QueryKeys(c.ctx, r)
}

// wantMisfit expects NOT_COMPARABLE, with the key d/odd and a remedy in its message.
func (s *site) wantMisfit(request any, err error, remedy string) {
	s.t.Helper()
	s.wantReason(request, err, "NOT_COMPARABLE")
	if text := fmt.Sprint(err); !strings.Contains(text, `"d/odd"`) || !strings.Contains(text, remedy) {
		s.t.Errorf("%v: %v, want the key and %s", request, err, remedy)
	}
}

// byIndexAndByScan runs a test with and without an index on some fields.
func byIndexAndByScan(t *testing.T, fields []string, test func(s *site, c *grpcClient, scan bool)) {
	for name, scan := range map[string]bool{"by an index": false, "by a scan": true} {
		t.Run(name, func(t *testing.T) {
			withGRPC(t, settings{}, func(s *site, c *grpcClient) {
				s.createIndex("d/", fields...)
				test(s, c, scan)
			})
		})
	}
}

func TestChangeWhereFailsAtAKeyThatItCannotCompare(t *testing.T) {
	for _, m := range []struct{ condition, plain, odd, remedy string }{
		{`["a.b","!=","keep"]`, `{"b":"x"}`, `{"b":["keep"]}`, "a.b[]"},
		{`["a.b","=","x"]`, `{"b":"x"}`, `{"b":["x"]}`, "a.b[]"},
		{`["a.b","=",null,"nullable"]`, `{}`, `[{"b":5}]`, "a[].b"},
		{`["a.b","!=",true]`, `{"b":false}`, `{"b":"true"}`, "another type"},
		{`["a.b","<","2026-05-01"]`, `{"b":"2026-04-01"}`, `{"b":"12/31/2030"}`, "no time"},
	} {
		t.Run(m.condition, func(t *testing.T) {
			byIndexAndByScan(t, []string{"kind", "a.b"}, func(s *site, c *grpcClient, scan bool) {
				s.putDocument("d/1", `{"kind":1,"a":`+m.plain+`}`)
				s.putDocument("d/odd", `{"kind":1,"a":`+m.odd+`}`)
				r := &pb.ChangeWhereRequest{Where: `[["kind","=",1],` + m.condition + `]`, Scan: scan, Delete: true}
				_, err := c.changePortion(r)
				s.wantMisfit(r, err, m.remedy)
				wantCount(s.t, "remaining keys", c.countWhere(s.t, ""), 2)

				// Another condition excludes the key now, whatever its field means.
				s.putDocument("d/odd", `{"kind":2,"a":`+m.odd+`}`)
				wantCount(s.t, "deleted keys", int(must.Value(c.changePortion(r))(s.t).Count), 1)
			})
		})
	}
}

func TestChangeWhereFailsAtAnArrayInItsOrder(t *testing.T) {
	byIndexAndByScan(t, []string{"state", "due"}, func(s *site, c *grpcClient, scan bool) {
		s.putDocument("d/1", `{"state":"new","due":2}`)
		s.putDocument("d/odd", `{"state":"new","due":[1]}`)
		r := &pb.ChangeWhereRequest{Where: isNew, OrderBy: []string{"due"}, Scan: scan, Patch: take}
		r.Limit = new(int32(1))
		_, err := c.changePortion(r)
		s.wantMisfit(r, err, "due[]")
	})
}

// Each retry and each later portion meets the arrays that the call has made.
func TestChangeWhereCanTurnItsOwnFieldIntoAnArray(t *testing.T) {
	byIndexAndByScan(t, []string{"state", "due"}, func(s *site, c *grpcClient, scan bool) {
		const keys = 150
		c.putJobs(s.t, keys, func(i int) string {
			return fmt.Sprintf(`{"state":"new","due":%d,"tags":"x","text":"%0500d"}`, -i, 0)
		})
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(12))})
		count, portions := c.changeAll(s.t, &pb.ChangeWhereRequest{
			Where: `[["state","=","new"],["tags","=","x"]]`, Patch: `{"set":{"tags":["x"]}}`, Scan: scan,
		})
		wantCount(s.t, "changed keys", count, keys)
		if len(portions) < 2 {
			s.t.Errorf("the change has %d portions, want several", len(portions))
		}
	})
}

func TestPatchFailsAtAConditionThatItCannotCompare(t *testing.T) {
	withGRPC(t, settings{}, func(s *site, c *grpcClient) {
		s.Put("d/odd", `{"tags":["locked"]}`)
		step := patchStep("d/odd", `{"where":[["tags","!=","locked"]],"set":{"n":1}}`)
		_, err := c.transact("once", step)
		s.wantMisfit(step, err, "tags[]")

		s.Put("d/odd", `{"tags":"open"}`)
		must.Value(c.transact("once", step))(s.t)
		s.expectValue("d/odd", `{"tags":"open","n":1}`)
	})
}

func TestAggregateFailsAtAKeyThatItCannotCompare(t *testing.T) {
	byIndexAndByScan(t, []string{"a.b", "c"}, func(s *site, c *grpcClient, scan bool) {
		// More keys precede d/odd among the marked ones than a query or a change would examine.
		c.putJobs(s.t, 200, func(int) string { return `{"a":{"b":2},"c":[1]}` })
		s.putDocument("d/plain", `{"c":1}`)
		s.putDocument("d/odd", `{"a":[{"b":1}],"c":1}`)
		for _, r := range []*pb.QueryKeysRequest{
			{Where: `[["a.b","=",1]]`, Sum: []string{"n"}},
			{CountBy: []string{"a.b"}},
			{Sum: []string{"a.b"}},
			{Max: []string{"a"}},
		} {
			r.Count = true
			r.Scan = scan
			_, err := c.queryDocuments(r)
			s.wantMisfit(r, err, "a[]")
		}
	})
}

func TestQueryAnswersDespiteAnArrayAndAdvises(t *testing.T) {
	// A node does not parse a long value again when it is replaced.
	for name, text := range map[string]string{"short": "", "long": strings.Repeat("x", 40_000)} {
		t.Run(name, func(t *testing.T) {
			byIndexAndByScan(t, []string{"tags"}, func(s *site, c *grpcClient, scan bool) {
				s.putDocument("d/1", `{"tags":"x"}`)
				s.putDocument("d/odd", `{"tags":["x"],"text":"`+text+`"}`)
				r := &pb.QueryKeysRequest{Where: `[["tags","=","x"]]`, Scan: scan, Count: true}
				got := must.Value(c.queryDocuments(r))(s.t)
				if got.Count != 1 || !strings.Contains(got.Advice, "want tags[]") {
					s.t.Errorf("the count is %v", got)
				}

				s.putDocument("d/odd", `{"tags":"x"}`)
				time.Sleep(time.Minute) // A range that has just changed is visited twice.
				got = must.Value(c.queryDocuments(r))(s.t)
				if got.Count != 2 || got.Advice != "" || got.Visited != 2 {
					s.t.Errorf("without the array, the count is %v", got)
				}
			})
		})
	}
}

func TestStartsWithFindsTimesAsTheyAreStored(t *testing.T) {
	byIndexAndByScan(t, []string{"at"}, func(s *site, c *grpcClient, scan bool) {
		times := []string{"2026-05-01 23:30:00-05", "2026-05-01T00:10+02:00", "2026-05-01", "2026-04-30T23:00:00-05:00"}
		c.putJobs(s.t, len(times), func(i int) string { return fmt.Sprintf(`{"at":%q}`, times[i]) })
		counts := map[string]int{"2026-05-01": 3, "2026-05-01 23": 1, "2026-04": 1, "2026-05-02": 0}
		for beginning, want := range counts {
			where := fmt.Sprintf(`[["at","starts_with",%q]]`, beginning)
			r := &pb.QueryKeysRequest{Where: where, Scan: scan, Count: true}
			wantCount(s.t, beginning, int(must.Value(c.queryDocuments(r))(s.t).Count), want)
		}
	})
}

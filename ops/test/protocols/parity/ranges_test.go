package parity

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// rangeSite sends transactions that are written in JSON with single quotes.
type rangeSite struct {
	*site
	send func(body, idempotencyKey string) (*pb.TransactResponse, result)
}

func withRanges(t *testing.T, overHTTP bool, test func(*rangeSite)) {
	cluster.InVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, cluster.Config{Latency: 100 * time.Microsecond}, 1)
		s := newSite(t, c, c.Engine(), settings{})
		rpc := pb.NewCoordinatorServiceClient(dialGRPC(s))
		web := connectHTTP(s, "").(*httpClient)
		short := strings.NewReplacer("'", `"`, "LIST", `"kind": "KIND_READ_RANGE", "range":`,
			"CLEAR", `"kind": "KIND_DELETE_RANGE", "range":`, "PUT", `"kind": "KIND_WRITE", "value": "bmV3", "key":`)
		test(&rangeSite{s, func(body, id string) (*pb.TransactResponse, result) {
			body = short.Replace(fmt.Sprintf("{'tenant_id': %q, %s}", cluster.Tenant, body))
			if !overHTTP {
				req := new(pb.TransactRequest)
				must.Succeed(t, protojson.Unmarshal([]byte(body), req))
				req.IdempotencyKey = id
				response, err := rpc.Transact(s.Context(), req)
				return response, grpcResult(err)
			}
			headers := []string{"Content-Type", "application/json"}
			if id != "" {
				headers = append(headers, "Idempotency-Key", id)
			}
			r, text, _ := web.do(http.MethodPost, "/v1/tenants/"+cluster.Tenant+"/transactions", body, headers...)
			response := new(pb.TransactResponse)
			if r.reason == "" {
				must.Succeed(t, protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal([]byte(text), response))
			}
			return response, r
		}})
	})
}

// expect compares a summary of the last step's result, and returns that result.
func (s *rangeSite) expect(body, id, want string) (last *pb.StepResult) {
	s.t.Helper()
	response, r := s.send(body, id)
	got := fmt.Sprint(response.GetMatched(), r.message)
	if results := response.GetResults(); len(results) > 0 {
		last = results[len(results)-1]
		for _, e := range last.Entries {
			got += fmt.Sprintf(" %s=%.3s%s", e.Key, e.Value, map[bool]string{true: "?"}[e.ValueOmitted])
		}
		got += fmt.Sprintf(" deleted=%d last=%s version=%t", last.Deleted, last.LastKey, last.Version != "")
	}
	if got != want {
		s.t.Errorf("%s: got %.300q, want %q", body, got, want)
	}
	return last
}

func (s *rangeSite) expectRefusal(body, id, words string) {
	s.t.Helper()
	_, r := s.send(body, id)
	if r.reason != "INVALID_REQUEST" || r.outcome != "not_applied" || !strings.Contains(r.message, words) {
		s.t.Errorf("%.100s: got %+v, want a refusal with %q", body, r, words)
	}
}

func TestRangesInTransactions(t *testing.T) {
	t.Parallel()
	for _, overHTTP := range []bool{false, true} {
		withRanges(t, overHTTP, func(s *rangeSite) {
			s.Fill("d/", 4, "old")
			s.Put("e", strings.Repeat("L", 100<<10))
			all := s.expect("'then': [{LIST {'prefix': 'd/'}}]", "",
				"true d/0= d/1= d/2= d/3= deleted=0 last=d/3 version=true")
			same := "'compare': [{'range': {'prefix': 'd/'}, 'version': '" + all.Version + "'}]"
			for _, step := range [][3]string{
				{same, "", "true"},
				{"'compare': [{'range': {'prefix': 'd/'}, 'absent': true}]", "", "false"},
				{"'compare': [{'range': {'start': 'f'}, 'absent': true}, {'range': {}, 'present': true}]", "", "true"},
				{"'then': [{LIST {'reverse': true, 'limit': 2}, 'include_values': true}]", "",
					"true e=LLL d/3=old deleted=0 last=d/3 version=true"},
				{"'then': [{PUT 'c'}, {LIST {'start': 'd/3'}, 'include_values': true}]", "small receipt",
					"true d/3=old e=LLL deleted=0 last=e version=true"},
				{"'then': [{PUT 'c'}, {LIST {'start': 'd/3'}, 'include_values': true}]", "small receipt",
					"true d/3=old e=? deleted=0 last=e version=true"},
				{"'then': [{CLEAR {'prefix': 'd/', 'limit': 1}}]", "twice", "true deleted=1 last=d/0 version=true"},
				{"'then': [{CLEAR {'prefix': 'd/', 'limit': 1}}]", "twice", "true deleted=1 last=d/0 version=true"},
				{same, "", "false"},
				{
					"'then': [{CLEAR {'end': 'd/3'}}, {PUT 'd/2'}, {PUT 'd/4'}, {LIST {'limit': " +
						"3}, 'include_values': true}]", "",
					"true d/2=new d/3=old d/4=new deleted=0 last=d/4 version=false",
				},
				{"'then': [{PUT 'd/5'}, {CLEAR {'prefix': 'd/'}}]", "", "true deleted=4 last=d/5 version=false"},
				{"'then': [{LIST {}}]", "", "true e= deleted=0 last=e version=true"},
			} {
				s.expect(step[0], step[1], step[2])
			}
			for _, bad := range [][2]string{
				{"'then': [{CLEAR {'limit': 1}}]", "want a prefix, a start or an end"},
				{"'then': [{CLEAR null}]", "then[0]: invalid request: range is missing"},
				{"'then': [{CLEAR {'prefix': 'd'}, 'key': 'k'}]", "has other fields"},
				{"'then': [{'kind': 'KIND_DELETE', 'key': 'k', 'range': {}}]", "range or include_values is set"},
				{"'then': [{LIST {'limit': -1}}]", "range.limit is -1"},
				{"'then': [{LIST {'start': 'b', 'end': 'a'}}]", "range.start is above"},
				{"'then': [" + strings.Repeat("{LIST {}},", coord.MaxRanges) + "{LIST {}}]", "at most 16 ranges"},
				{"'compare': [{'range': {}, 'version': ''}]", "returned for a range"},
				{"'compare': [{'range': {}, 'key': 'k', 'absent': true}]", "want one of them"},
				{"'compare': [{'lease': 'job'}]", "fencing_token is 0"},
				{"'compare': [{'fencing_token': '1'}]", "lease is empty"},
				{"'compare': [{'lease': 'job', 'fencing_token': '1', 'absent': true}]", "has other fields"},
			} {
				s.expectRefusal(bad[0], "", bad[1])
			}
		})
	}
}

// seed stores the same version of many keys on all nodes, which is much cheaper than writing them.
func (s *rangeSite) seed(prefix string, count int, deleted bool) {
	s.Put("seed", "v")
	time.Sleep(time.Millisecond)
	var model coord.ScanItem
	for _, item := range s.Nodes()[0].Contents() {
		if item.Position.Key == "seed" {
			model = item
		}
	}
	model.Head.Tombstone = deleted
	calls := &seeding{t: s.t}
	epoch := s.Topology().Epoch
	for i := range count {
		key := fmt.Sprintf("%s%05d", prefix, i)
		for _, n := range s.Nodes() {
			calls.running.Add(1)
			n.Store().Do(&coord.Call{
				Kind: coord.CallApply, Intent: coord.IntentRepair, Keyspace: model.Position.Keyspace, Key: key,
				Token: plainToken(cluster.Tenant, key), Epoch: epoch, Deadline: time.Now().Add(time.Minute),
				Version: coord.Version{Head: model.Head}, Caller: calls,
			})
		}
		if i%500 == 0 {
			calls.running.Wait()
		}
	}
	calls.running.Wait()
}

type seeding struct {
	t       *testing.T
	running sync.WaitGroup
}

func (s *seeding) Done(call *coord.Call) {
	if call.Err != nil && !s.t.Failed() {
		s.t.Error(call.Err)
	}
	s.running.Done()
}

func TestLimitsOfRanges(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	withRanges(t, false, func(s *rangeSite) {
		// Sixteen ranges count each live name sixteen times.
		sixteen := func(step string) string {
			return "'then': [" + strings.Repeat(step, coord.MaxRanges) + "{PUT 'k'}]"
		}
		many := sixteen("{LIST {'prefix': 'later/'}},")
		first, _ := s.send(many, "early")
		s.seed("later/", coord.MaxScannedNames/coord.MaxRanges+1, false)
		s.expectRefusal(many, "", "at most 50000 names")
		if again, r := s.send(many, "early"); r.reason != "" || len(again.Results) != len(first.Results) {
			t.Errorf("the retry of a request whose ranges have grown: %+v", r)
		}
		s.seedDead("dead/", coord.MaxScannedNames/coord.MaxRanges+1)
		s.expect(sixteen("{CLEAR {'prefix': 'dead/'}},"), "", "true deleted=0 last= version=false")

		s.seed("live/and/with/a/longer/name/", coord.MaxRangeEntries+1, false)
		s.expectRefusal("'then': [{LIST {'prefix': 'live/'}}]", "", "at most 10000 entries")
		s.expectRefusal("'then': [{CLEAR {'prefix': 'live/'}}]", "", "at most 2500 changed keys")
		most := "'then': [{PUT 'k'}, {LIST {'prefix': 'live/', 'limit': 10000}}]"
		s.expectRefusal(most, "keyed", "at most 524288 bytes of names")
		response, r := s.send(most, "")
		if r.reason != "" || len(response.Results[1].Entries) != coord.MaxRangeEntries {
			t.Errorf("the largest range: %+v", r)
		}

		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(100))})
		s.expect("'compare': [{'range': {'prefix': 'dead/'}, 'absent': true}]", "", "true")
		charged := s.gate.Limiter().ChargedOperations(cluster.Tenant)
		if _, r := s.send("'then': [{PUT 'k'}]", ""); r.reason != "" || charged < 125 {
			t.Errorf("a scan of 125 times 25 names costs %d, and a small request then gets %+v", charged, r)
		}
	})
}

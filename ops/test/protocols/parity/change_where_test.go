package parity

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const (
	isNew = `[["state","=","new"]]`
	take  = `{"set":{"state":"taken"}}`
)

// putJobs writes the keys d/0000, d/0001 and so on.
func (c *grpcClient) putJobs(t *testing.T, count int, document func(i int) string) {
	var items []*pb.BatchWriteItem
	for i := range count {
		items = append(items, &pb.BatchWriteItem{Key: job(i), Value: []byte(document(i))})
	}
	for part := range slices.Chunk(items, 500) {
		batch := &pb.BatchWriteRequest{TenantId: cluster.Tenant, Consistency: "all", Items: part}
		must.Value(c.stub.BatchWrite(c.ctx, batch))(t)
	}
}

func job(i int) string { return fmt.Sprintf("d/%04d", i) }

// dueLast returns new jobs, of which the first key is due last.
func dueLast(i int) string { return fmt.Sprintf(`{"state":"new","due":%d}`, -i) }

// changePortion sends a request for keys that begin with "d/".
func (c *grpcClient) changePortion(r *pb.ChangeWhereRequest) (*pb.ChangeWhereResponse, error) {
	r = proto.CloneOf(r)
	r.TenantId = cluster.Tenant
	r.Prefix = "d/"
	return c.stub.ChangeWhere(c.ctx, r)
}

// changePatiently is changePortion, and repeats the request after an error that may pass.
func (c *grpcClient) changePatiently(r *pb.ChangeWhereRequest) (response *pb.ChangeWhereResponse, err error) {
	temporary := []string{"RATE_LIMIT_EXCEEDED", "CONTENTION", "QUORUM_NOT_REACHED", "DEADLINE_EXCEEDED"}
	for range 100 {
		response, err = c.changePortion(r)
		if !slices.Contains(temporary, grpcResult(err).reason) {
			break
		}
		time.Sleep(time.Second)
	}
	return response, err
}

// changeAll sends each portion twice, as if the first response were lost, and returns the responses to the retries.
func (c *grpcClient) changeAll(t *testing.T, r *pb.ChangeWhereRequest) (count int, portions []*pb.ChangeWhereResponse) {
	t.Helper()
	r = proto.CloneOf(r)
	r.IdempotencyKey = fmt.Sprint(time.Now().UnixNano())
	for more := true; more; {
		lost := must.Value(c.changePatiently(r))(t)
		retry := must.Value(c.changePatiently(r))(t)
		if lost.IsDuplicate || !retry.IsDuplicate || retry.Count != lost.Count {
			t.Fatalf("the response is %.200v, and that to its retry %.200v", lost, retry)
		}
		portions = append(portions, retry)
		count += int(retry.Count)
		r.PageToken = retry.NextPageToken
		more = retry.More
		if !strings.HasPrefix(r.PageToken, "n") {
			r.IdempotencyKey += "+"
		}
	}
	return count, portions
}

func (c *grpcClient) countWhere(t *testing.T, where string) int {
	r := &pb.QueryKeysRequest{TenantId: cluster.Tenant, Prefix: "d/", Where: where, Scan: true, Count: true}
	return int(must.Value(c.stub.QueryKeys(c.ctx, r))(t).Count)
}

func wantCount(t *testing.T, what string, got, want int) {
	t.Helper()
	if got != want {
		t.Errorf("%s: %d, want %d", what, got, want)
	}
}

func TestChangeWhereAddsToItsOwnIndexedFieldOnce(t *testing.T) {
	tier.Long(t)
	withGRPC(t, settings{}, func(s *site, c *grpcClient) {
		const keys = 5000
		s.createIndex("d/", "n")
		c.putJobs(t, keys, func(i int) string { return fmt.Sprintf(`{"n":%d}`, i%7) })

		count, _ := c.changeAll(t, &pb.ChangeWhereRequest{
			Where: `[["n",">=",0],["done","!=",true]]`, Patch: `{"add":{"n":10},"set":{"done":true}}`,
		})
		wantCount(t, "changed keys", count, keys)
		wantCount(t, "keys that were changed once", c.countWhere(t, `[["n",">=",10],["n","<",20]]`), keys)
	})
}

func TestChangeWhereDeletesExactlyTheMatches(t *testing.T) {
	for name, scan := range map[string]bool{"by an index": false, "by a scan": true} {
		t.Run(name, func(t *testing.T) {
			withGRPC(t, settings{}, func(s *site, c *grpcClient) {
				s.createIndex("d/", "due")
				c.putJobs(t, 900, func(i int) string {
					return fmt.Sprintf(`{"due":%d,"third":%d,"text":"%0500d"}`, -i, i%3, 0)
				})
				const where = `[["due","<",0],["third","=",1]]`

				r := &pb.ChangeWhereRequest{Where: where, Scan: scan, Delete: true, Returning: true}
				count, portions := c.changeAll(t, r)
				returned := map[string]bool{}
				for _, portion := range portions {
					for _, record := range portion.Records {
						returned[record.Key] = strings.Contains(string(record.Value), `"third":1`)
					}
				}
				wantCount(t, "deleted keys", count, 300)
				wantCount(t, "remaining matches", c.countWhere(t, where), 0)
				wantCount(t, "remaining keys", c.countWhere(t, ""), 600)
				if len(portions) != 1 || len(returned) != 300 || !returned[job(1)] || !returned[job(898)] {
					t.Errorf("%d portions have returned %d records", len(portions), len(returned))
				}
			})
		})
	}
}

func TestChangeWhereGivesRivalsDifferentJobs(t *testing.T) {
	for name, r := range map[string]*pb.ChangeWhereRequest{
		"patch":          {Patch: take},
		"patch in order": {Patch: take, OrderBy: []string{"due"}},
		"delete":         {Delete: true, OrderBy: []string{"due"}},
	} {
		for _, each := range []int32{1, 3} {
			t.Run(fmt.Sprint(name, " by ", each), func(t *testing.T) {
				t.Parallel()
				cluster.InVirtualTime(t, func(t *testing.T) {
					q := newJobQueue(t, 2, 200)
					r := proto.CloneOf(r)
					r.Limit = &each
					taken := q.work(r, 12, 5)
					wantCount(t, "distinct jobs", len(slices.Compact(taken)), 60*int(each))
					if len(r.OrderBy) > 0 && taken[0] != job(200-len(taken)) {
						t.Errorf("%s was taken before its turn", taken[0])
					}
				})
			})
		}
	}
}

// jobQueue is some coordinators of a cluster that has jobs.
type jobQueue struct {
	t       *testing.T
	cluster *cluster.Cluster
	clients []*grpcClient
}

func newJobQueue(t *testing.T, coordinators, jobs int) *jobQueue {
	q := &jobQueue{t: t, cluster: newCluster(t, cluster.Config{Latency: 100 * time.Microsecond}, coordinators)}
	for _, co := range q.cluster.Coordinators {
		s := newSite(t, q.cluster, co.Engine(), settings{})
		s.createIndex("d/", "state", "due")
		q.clients = append(q.clients, connectGRPC(s, "").(*grpcClient))
	}
	q.clients[0].putJobs(t, jobs, dueLast)
	return q
}

// work lets workers make some calls each, at all coordinators in turn. It returns the sorted keys that they have taken.
func (q *jobQueue) work(r *pb.ChangeWhereRequest, workers, calls int) []string {
	r.Where = isNew
	r.Returning = true
	taken := make([][]string, workers)
	var all sync.WaitGroup
	for i := range workers {
		all.Go(func() {
			for call := range calls {
				response, err := q.clients[(i+call)%len(q.clients)].changePortion(r)
				if err != nil || response.Count != int64(*r.Limit) || response.More {
					q.t.Errorf("although jobs are left, the response is %v: %v", response, err)
					return
				}
				for _, record := range response.Records {
					taken[i] = append(taken[i], record.Key)
				}
			}
		})
	}
	all.Wait()
	return slices.Sorted(slices.Values(slices.Concat(taken...)))
}

func TestChangeWhereOfThirtyWorkersSharesItsCommits(t *testing.T) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		const workers, calls = 30, 10
		q := newJobQueue(t, 1, 2*workers*calls)
		r := &pb.ChangeWhereRequest{Patch: take, OrderBy: []string{"due"}, Limit: new(int32(1))}
		q.work(r, workers, calls)

		stats := q.cluster.Engine().Locks.Stats()
		if jobs := uint64(workers * calls); stats.Commits > jobs/2 || stats.NotApplied > jobs/4 {
			t.Errorf("%d jobs have taken %d commits, and %d failed attempts", jobs, stats.Commits, stats.NotApplied)
		}
		if must.Value(q.clients[0].changePortion(r))(t).Follow == "" {
			t.Error("the response leads its client to no coordinator")
		}
	})
}

func TestChangeWhereTakesTheFirstKeysOfItsOrder(t *testing.T) {
	withGRPC(t, settings{}, func(s *site, c *grpcClient) {
		s.createIndex("d/", "state")
		c.putJobs(t, 10, dueLast)
		r := &pb.ChangeWhereRequest{
			Where: isNew, OrderBy: []string{"due"}, Limit: new(int32(2)), Patch: take, Returning: true,
			MaxVisited: 100,
		}
		got := must.Value(c.changePortion(r))(t)
		if got.More || len(got.Records) != 2 || got.Records[1].Key != job(8) {
			t.Fatalf("the response is %v", got)
		}
		s.expectValue(job(9), `{"state":"taken","due":-9}`)
		s.expectValue(job(8), string(got.Records[1].Value))
		s.expectValue(job(7), dueLast(7))
	})
}

// interrupting is a wrapper for Intercept that runs a function before the first round, and so after its query.
type interrupting struct {
	coord.Replica
	before func()
}

func (n interrupting) Do(call *coord.Call) {
	if call.Kind != coord.CallPrepareKeys {
		n.Replica.Do(call)
		return
	}
	go func() {
		n.before()
		n.Replica.Do(call)
	}()
}

func TestChangeWhereTestsEachKeyAgain(t *testing.T) {
	for name, test := range map[string]struct{ meanwhile, taken string }{
		"it matches no longer": {`{"state":"done","due":-2}`, job(1)},
		"it has moved":         {`{"state":"new","due":5}`, job(1)},
		"it has only changed":  {`{"state":"new","due":-2,"note":1}`, job(2)},
	} {
		t.Run(name, func(t *testing.T) {
			withGRPC(t, settings{}, func(s *site, c *grpcClient) {
				c.putJobs(t, 3, dueLast)
				first := make(chan struct{}, 1)
				first <- struct{}{}
				changed := make(chan struct{})
				for _, n := range s.Nodes() {
					n.Intercept(interrupting{n.Store(), func() {
						select {
						case <-first:
							s.putDocument(job(2), test.meanwhile)
							close(changed)
						case <-changed:
						}
					}})
				}

				got := must.Value(c.changePortion(&pb.ChangeWhereRequest{
					Where: isNew, Scan: true, OrderBy: []string{"due"}, Limit: new(int32(1)), Delete: true,
					Returning: true,
				}))(t)
				if len(got.Records) != 1 || got.Records[0].Key != test.taken {
					t.Errorf("the response is %v, want %s", got, test.taken)
				}
			})
		})
	}
}

func TestChangeWhereRetryMeetsItsReceiptAmongOtherKeys(t *testing.T) {
	for name, stamped := range map[string]bool{"with a stamp": true, "with the caller's key": false} {
		t.Run(name, func(t *testing.T) {
			withGRPC(t, settings{stamps: true}, func(s *site, c *grpcClient) {
				s.putDocument("d/{a}", dueLast(0))
				s.putDocument("d/{b}", dueLast(0))
				r := &pb.ChangeWhereRequest{
					Where: isNew, Scan: true, Limit: new(int32(1)), Patch: take, Returning: true, IdempotencyKey: "i",
				}
				if stamped {
					r.StampMs = offeredTime(s)
				}
				must.Value(c.changePortion(r))(t)

				retry := must.Value(c.changePortion(r))(t)
				if !retry.IsDuplicate || retry.Records[0].Key != "d/{a}" {
					t.Errorf("the retry returns %v", retry)
				}
				s.expectValue("d/{b}", dueLast(0))
			})
		})
	}
}

func TestChangeWhereThatFindsNothingIsRemembered(t *testing.T) {
	withGRPC(t, settings{}, func(s *site, c *grpcClient) {
		r := &pb.ChangeWhereRequest{Where: isNew, Scan: true, Delete: true}
		wantCount(t, "deleted keys", int(must.Value(c.changePortion(r))(t).Count), 0)
		r.IdempotencyKey = "once"
		must.Value(c.changePortion(r))(t)

		// A delayed copy would otherwise take a job that nobody learns of.
		c.putJobs(t, 1, dueLast)
		must.Value(c.changePortion(r))(t)
		s.expectValue(job(0), dueLast(0))
		r.Where = `[["due","=",0]]`
		s.wantReason(r, errOf(c.changePortion(r)), "IDEMPOTENCY_KEY_CONFLICT")
	})
}

func TestChangeWhereFailsAsAWhole(t *testing.T) {
	withGRPC(t, settings{}, func(s *site, c *grpcClient) {
		c.putJobs(t, 2, dueLast)
		s.putDocument(job(2), `{"state":"new","due":"soon"}`)
		_, err := c.changePortion(&pb.ChangeWhereRequest{Where: isNew, Scan: true, Patch: `{"add":{"due":5}}`})
		got := grpcResult(err)
		if got.reason != "NOT_A_NUMBER" || got.outcome != "not_applied" || !strings.Contains(got.message, job(2)) {
			t.Errorf("the error is %v", got)
		}
		s.expectValue(job(0), dueLast(0))
	})
}

func TestChangeWhereRefusesWhatWouldChangeTooMuch(t *testing.T) {
	withGRPC(t, settings{}, func(s *site, c *grpcClient) {
		c.putJobs(t, 1, dueLast)
		for message, r := range map[string]*pb.ChangeWhereRequest{
			"where is empty":       {Delete: true},
			"want a condition":     {Where: `[]`, Delete: true},
			"limit is 0":           {Where: isNew, Delete: true, Limit: new(int32(0))},
			"order_by needs":       {Where: isNew, Delete: true, OrderBy: []string{"due"}},
			"exactly one":          {Where: isNew},
			"one of patch":         {Where: isNew, Delete: true, Patch: take},
			"no edit":              {Where: isNew, Patch: `{}`},
			"has where or initial": {Where: isNew, Patch: `{"initial":{},"set":{"a":1}}`},
			"malformed":            {Where: isNew, Delete: true, PageToken: "x"},
		} {
			r.Scan = true
			got := grpcResult(errOf(c.changePortion(r)))
			if got.outcome != "not_applied" || !strings.Contains(got.message, message) {
				t.Errorf("%v: %v, want %q", r, got, message)
			}
		}
		none := &pb.ChangeWhereRequest{Where: isNew, Delete: true, Keys: new(pb.KeyNames)}
		must.Value(c.changePortion(none))(t)
		s.expectValue(job(0), dueLast(0))
	})
}

func TestChangeWhereRefusesConditionsThatAnEmptyArgumentHasVoided(t *testing.T) {
	withGRPC(t, settings{}, func(s *site, c *grpcClient) {
		const document = `{"state":"new","tags":["a"]}`
		s.putDocument(job(0), document)
		for _, where := range []string{
			`[{"or":[[]]}]`,
			`[["state","=","new"],{"or":[[["state","=","old"]],[]]}]`,
			`[{"or":[[{"or":[[["state","not_in",[]]]]}]]}]`,
			`[["tags","some",[]]]`,
			`[["state","not_in",[]]]`,
			`[["state","starts_with",""]]`,
			`[["state[nocase]","contains",""],["state","ends_with",""]]`,
		} {
			r := &pb.ChangeWhereRequest{Where: where, Scan: true, Delete: true}
			s.wantReason(r, errOf(c.changePortion(r)), "INVALID_REQUEST")
		}
		r := &pb.ChangeWhereRequest{TenantId: cluster.Tenant, Where: isNew, Scan: true, Delete: true}
		s.wantReason(r, errOf(c.stub.ChangeWhere(c.ctx, r)), "INVALID_REQUEST")
		s.expectValue(job(0), document)

		r.Where = `[["state","=","new"],["id","not_in",[]]]` // There are no exceptions to spare.
		must.Value(c.changePortion(r))(s.t)
		s.expectValue(job(0), "")
	})
}

func TestChangeWhereNeedsAGrantForItsPrefix(t *testing.T) {
	attack(t, func(s *site, token string) {
		c := connectGRPC(s, token).(*grpcClient)
		for prefix, reason := range map[string]string{"in/": "", "ro/": forbidden, "i": forbidden, "": forbidden} {
			r := &pb.ChangeWhereRequest{
				TenantId: cluster.Tenant, Prefix: prefix, Where: isNew, Scan: true, Delete: true,
			}
			s.wantReason(r, errOf(c.stub.ChangeWhere(c.ctx, r)), reason)
		}
	})
}

func TestChangeWhereOverHTTP(t *testing.T) {
	withGRPC(t, settings{}, func(s *site, c *grpcClient) {
		c.putJobs(t, 2, dueLast)
		h := connectHTTP(s, "").(*httpClient)
		post := func(route, fields string) (result, string) {
			failed, body, _ := h.do("POST", "/v1/tenants/"+cluster.Tenant+"/"+route,
				`{"prefix":"d/","where":`+isNew+`,`+fields+`}`, "Content-Type", "application/json")
			return failed, body
		}

		failed, body := post("patch-where", `"keys":["d/0001"],"returning":true,"patch":`+take)
		if failed != (result{}) || !strings.Contains(body, `"count":1`) || !strings.Contains(body, `"key":"d/0001"`) {
			t.Errorf("%v: %s", failed, body)
		}
		for _, fields := range []string{`"limit":0`, `"limit":null`, `"keys":null`, `"patch":` + take} {
			if failed, _ := post("delete-where", `"scan":true,`+fields); failed.reason != "INVALID_REQUEST" {
				t.Errorf("%s: %v", fields, failed)
			}
		}
		post("delete-where", `"keys":[]`)
		s.expectValue(job(0), dueLast(0))
		post("delete-where", `"max_visited":10`)
		s.expectValue(job(0), "")
		s.expectValue(job(1), `{"state":"taken","due":-1}`)
	})
}

package parity

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	goclient "github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
)

const (
	credit     = `{"add":{"n":1}}`
	creditOnce = `{"add":{"n":1},"set":{"state":"paid"}}`

	// At fewOperations operations a second, a transaction has up to slowKeys, and a portion up to slowPortion.
	fewOperations = 8
	slowKeys      = 5 * fewOperations
	slowPortion   = fewOperations / 2
)

// fiveSeconds is the timeout from which slowKeys follows.
var fiveSeconds = settings{Options: entry.Options{WriteTimeout: 5 * time.Second}}

func account(int) string { return `{"state":"new","n":0}` }

// accountWith returns accounts that have a text of some bytes.
func accountWith(bytes int) func(int) string {
	return func(int) string { return `{"state":"new","n":0,"text":"` + strings.Repeat("x", bytes) + `"}` }
}

// credited counts the first accounts that have been credited once, and fails if one has been credited more often.
func (s *site) credited(accounts int) (count int) {
	s.t.Helper()
	for i := range accounts {
		switch value := s.Get(job(i)); {
		case strings.Contains(value, `"n":1`):
			count++
		case strings.Contains(value, `"n":2`):
			s.t.Errorf("%s was credited twice", job(i))
		}
	}
	return count
}

func (s *site) slowDown() {
	s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(fewOperations))})
}

// withAccounts runs a test on some indexed accounts.
func withAccounts(t *testing.T, accounts int, document func(int) string, test func(*site, *grpcClient)) {
	withGRPC(t, fiveSeconds, func(s *site, c *grpcClient) {
		s.createIndex("d/", "state")
		for i := range accounts {
			s.putDocument(job(i), document(i))
		}
		test(s, c)
	})
}

func (s *site) wantTooLarge(err error, words ...string) {
	s.t.Helper()
	got := grpcResult(err)
	for _, word := range words {
		if got.reason != "INVALID_REQUEST" || got.outcome != "not_applied" || !strings.Contains(got.message, word) {
			s.t.Errorf("the error is %v, want a refusal with %q", got, word)
		}
	}
}

func TestChangeWhereIsOneTransactionUpToItsMostKeys(t *testing.T) {
	tier.Long(t)
	withGRPC(t, fiveSeconds, func(s *site, c *grpcClient) {
		const keys = coord.MaxTransactionKeys
		s.createIndex("d/", "state")
		c.putJobs(s.t, keys+1, account)
		r := &pb.ChangeWhereRequest{Where: isNew, Patch: credit}
		s.wantTooLarge(errOf(c.changePortion(r)), "more than 2500 keys", "marks the patched keys")

		s.putDocument(job(keys), `{}`)
		count, portions := c.changeAll(s.t, r)
		wantCount(t, "changed keys", count, keys)
		wantCount(t, "portions", len(portions), 1)
		wantCount(t, "credited keys", c.countWhere(t, `[["n","=",1]]`), keys)
	})
}

func TestChangeWhereGoesOnInPortionsOnlyIfItIsRepeatable(t *testing.T) {
	const keys = slowKeys + 1
	many := new(int32(keys))
	for name, test := range map[string]struct {
		request *pb.ChangeWhereRequest
		cure    string
	}{
		"a deletion":                {&pb.ChangeWhereRequest{Delete: true}, ""},
		"set and remove":            {&pb.ChangeWhereRequest{Patch: `{"set":{"n":1},"remove":["a"]}`}, ""},
		"add with a mark":           {&pb.ChangeWhereRequest{Patch: creditOnce}, ""},
		"add":                       {&pb.ChangeWhereRequest{Patch: credit}, "marks the patched keys"},
		"append":                    {&pb.ChangeWhereRequest{Patch: `{"append":{"a":1}}`}, "marks the patched keys"},
		"a deletion with a limit":   {&pb.ChangeWhereRequest{Delete: true, Limit: many}, "without a limit"},
		"a deletion with returning": {&pb.ChangeWhereRequest{Delete: true, Returning: true}, "a low limit"},
		"a mark with a limit":       {&pb.ChangeWhereRequest{Patch: creditOnce, Limit: many}, "lower limit"},
	} {
		t.Run(name, func(t *testing.T) {
			withAccounts(t, keys, account, func(s *site, c *grpcClient) {
				s.slowDown()
				test.request.Where = isNew
				if test.cure != "" {
					s.wantTooLarge(errOf(c.changePortion(test.request)), "more than 40 keys", "rate", test.cure)
					s.expectValue(job(0), account(0))
					return
				}

				count, portions := c.changeAll(s.t, test.request)
				wantCount(t, "changed keys", count, keys)
				wantCount(t, "keys of the first portion", int(portions[0].Count), slowPortion)
			})
		})
	}
}

func TestChangeWhereWithAHighLimitFitsIfFewKeysMatch(t *testing.T) {
	withAccounts(t, 3, account, func(s *site, c *grpcClient) {
		count, _ := c.changeAll(s.t, &pb.ChangeWhereRequest{Where: isNew, Patch: credit, Limit: new(int32(1 << 30))})
		wantCount(t, "changed keys", count, 3)
	})
}

func TestChangeWhereRetryMeetsItsReceiptAlthoughItFitsNoLonger(t *testing.T) {
	withAccounts(t, 2, account, func(s *site, c *grpcClient) {
		r := &pb.ChangeWhereRequest{Where: isNew, Patch: credit, IdempotencyKey: "once", MaxVisited: 2 * slowKeys}
		must.Value(c.changePortion(r))(s.t)
		s.slowDown()
		for _, keys := range []int{slowKeys + 1, 3 * slowKeys} {
			for i := 2; i < keys; i++ {
				s.putDocument(job(i), account(i))
			}
			if retry := must.Value(c.changePatiently(r))(s.t); !retry.IsDuplicate || retry.Count != 2 {
				t.Errorf("among %d keys, the retry returns %v", keys, retry)
			}
		}
	})
}

func TestChangeWhereStoresNoRefusalOfItsSize(t *testing.T) {
	withAccounts(t, slowKeys+1, account, func(s *site, c *grpcClient) {
		s.slowDown()
		r := &pb.ChangeWhereRequest{Where: isNew, Patch: credit, IdempotencyKey: "once"}
		s.wantTooLarge(errOf(c.changePortion(r)), "more than 40 keys")
		s.putDocument(job(slowKeys), `{}`)
		wantCount(t, "changed keys", int(must.Value(c.changePatiently(r))(s.t).Count), slowKeys)
	})
}

func TestChangeWhereBeyondTheUniqueValuesOfATransaction(t *testing.T) {
	withGRPC(t, fiveSeconds, func(s *site, c *grpcClient) {
		const keys = coord.MaxTakenValues + 20
		c.putJobs(s.t, keys, dueLast)
		s.declare("d/", "due")
		r := &pb.ChangeWhereRequest{Where: isNew, Scan: true, Patch: `{"add":{"due":1000}}`}
		s.wantTooLarge(errOf(c.changePortion(r)), "unique indexes", "marks the patched keys")

		r.Patch = `{"add":{"due":1000},"set":{"state":"moved"}}`
		count, _ := c.changeAll(s.t, r)
		wantCount(t, "changed keys", count, keys)
		wantCount(t, "keys with a new value", c.countWhere(t, `[["due",">",0],["due","<=",1000]]`), keys)
	})
}

func TestChangeWhereKeepsAllRecordsForItsRetryOrChangesNothing(t *testing.T) {
	for name, r := range map[string]*pb.ChangeWhereRequest{"patch": {Patch: creditOnce}, "delete": {Delete: true}} {
		t.Run(name, func(t *testing.T) {
			large := accountWith(1 << 20)
			withAccounts(t, 4, large, func(s *site, c *grpcClient) {
				r.Where = isNew
				r.Returning = true
				s.wantTooLarge(errOf(c.changePortion(r)), "3.5 MiB", "a low limit")
				s.expectValue(job(0), large(0))

				r.Limit = new(int32(3))
				_, retries := c.changeAll(s.t, r)
				wantCount(t, "records", len(retries[0].Records), 3)
				for _, record := range retries[0].Records {
					if len(record.Value) < 1<<20 {
						t.Errorf("the retry has %d bytes of %s", len(record.Value), record.Key)
					}
				}
			})
		})
	}
}

func TestChangeWhereIsNotSplitByAByteRate(t *testing.T) {
	withAccounts(t, 50, accountWith(4000), func(s *site, c *grpcClient) {
		s.limit(coord.LimitsChange{BytesPerSecond: new(int64(50_000))})
		count, portions := c.changeAll(s.t, &pb.ChangeWhereRequest{Where: isNew, Patch: creditOnce})
		wantCount(t, "changed keys", count, 50)
		wantCount(t, "portions", len(portions), 1)
	})
}

func TestChangeWhereSizesEveryPortionByTheByteRate(t *testing.T) {
	tier.Long(t)
	const keys, size = 45, 200_000
	// Half a second of each rate pays for so many values in a round, and for at least one.
	for rate, most := range map[int64]int64{13 * size: 3, 3 * size: 1} {
		t.Run(fmt.Sprint(rate), func(t *testing.T) {
			withAccounts(t, keys, accountWith(size), func(s *site, c *grpcClient) {
				s.limit(coord.LimitsChange{BytesPerSecond: &rate})
				count, portions := c.changeAll(s.t, &pb.ChangeWhereRequest{Where: isNew, Patch: creditOnce})
				wantCount(t, "changed keys", count, keys)
				wantCount(t, "keys of the first portion", int(portions[0].Count), int(most))
				for _, portion := range portions {
					if portion.Count > most {
						t.Errorf("a portion has %d keys, want at most %d", portion.Count, most)
					}
				}
			})
		})
	}
}

func TestChangeWhereIsNotRefusedForASlowScan(t *testing.T) {
	withGRPC(t, fiveSeconds, func(s *site, c *grpcClient) {
		c.putJobs(s.t, 1500, func(i int) string { return fmt.Sprintf(`{"n":0,"place":%d}`, i%500) })
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(5))}) // The scan takes over ten seconds.
		for _, patch := range []string{credit, `{"set":{"a":1}}`} {
			r := &pb.ChangeWhereRequest{Where: `{"place":499}`, Scan: true, Patch: patch}
			if got := must.Value(c.changePatiently(r))(s.t); got.Count != 3 || got.More {
				t.Errorf("%s: the response is %v", patch, got)
			}
		}
	})
}

// slowPortions is how many portions it takes to change one key more than slowKeys.
const slowPortions = slowKeys/slowPortion + 1

func TestChangeWhereIsRightAfterABadDocumentInAnyPortion(t *testing.T) {
	const keys = slowKeys + 1
	for portion := range slowPortions {
		t.Run(fmt.Sprint(portion), func(t *testing.T) {
			withAccounts(t, keys, account, func(s *site, c *grpcClient) {
				bad := min((portion+1)*slowPortion, keys) - 1
				s.putDocument(job(bad), `{"state":"new","n":"0"}`)
				s.slowDown()

				r := &pb.ChangeWhereRequest{Where: isNew, Patch: creditOnce, IdempotencyKey: "first"}
				for range portion {
					r.PageToken = must.Value(c.changePatiently(r))(s.t).NextPageToken
				}
				s.wantReason(r, errOf(c.changePatiently(r)), "NOT_A_NUMBER")
				wantCount(t, "keys before the error", s.credited(keys), portion*slowPortion)

				s.putDocument(job(bad), account(bad))
				r.PageToken = ""
				c.changeAll(s.t, r)
				wantCount(t, "keys after the repetition", s.credited(keys), keys)
			})
		})
	}
}

func TestChangeWhereOfTheGoClientCountsThePortionsBeforeItsError(t *testing.T) {
	withAccounts(t, slowKeys, account, func(s *site, _ *grpcClient) {
		s.putDocument(job(slowKeys), `{"state":"new","n":"0"}`)
		s.slowDown()
		c := must.Value(goclient.New([]*grpc.ClientConn{dialGRPC(s)}, goclient.Options{Tenant: cluster.Tenant}))(s.t)
		defer c.Close()

		unpaid := goclient.Selection{Prefix: "d/", Where: goclient.Where{"state": "new"}}
		changed, err := c.PatchWhere(s.Context(), unpaid,
			goclient.Edits{Set: map[string]any{"state": "paid"}, Add: map[string]any{"n": 1}})
		failed, _ := errors.AsType[*goclient.Error](err)
		if !errors.Is(err, goclient.ErrNotANumber) || failed.Outcome != goclient.InDoubt {
			t.Errorf("the error is %v", err)
		}
		wantCount(t, "counted keys", changed.Count, slowKeys)
		wantCount(t, "credited keys", s.credited(slowKeys), slowKeys)
	})
}

func TestChangeWhereGoesOnAfterARejectionOfEachPortion(t *testing.T) {
	const keys = slowKeys + 1
	withAccounts(t, keys, account, func(s *site, c *grpcClient) {
		s.slowDown()
		r := &pb.ChangeWhereRequest{Where: isNew, Patch: creditOnce, IdempotencyKey: "once"}
		for portion := range slowPortions {
			time.Sleep(10 * time.Second) // No loan is left, for which the portion would wait while the rate recovers.
			s.exhaust()
			s.wantReason(r, errOf(c.changePortion(r)), "RATE_LIMIT_EXCEEDED")
			wantCount(t, "keys before the rejection", s.credited(keys), portion*slowPortion)
			r.PageToken = must.Value(c.changePatiently(r))(s.t).NextPageToken
		}
		wantCount(t, "credited keys", s.credited(keys), keys)
	})
}

// killing sends requests to a coordinator that it kills meanwhile, and their retries to another.
type killing struct {
	*site
	survivor *grpcClient
}

func withKilling(t *testing.T, accounts int, test func(killing)) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, cluster.Config{Latency: time.Millisecond}, 2)
		s := newSite(t, c, c.Coordinators[0].Engine(), fiveSeconds)
		s.createIndex("d/", "state")
		k := killing{s, connectGRPC(s, "").(*grpcClient)}
		k.survivor.putJobs(t, accounts, account)
		test(k)
	})
}

// killDuring kills a coordinator some time after it has received a request, and then starts it again.
func (k killing) killDuring(r *pb.ChangeWhereRequest, after time.Duration) {
	victim := k.Coordinators[1]
	s := newSite(k.t, k.Cluster, victim.Engine(), fiveSeconds)
	c := connectGRPC(s, "").(*grpcClient)
	must.Value(c.changePatiently(&pb.ChangeWhereRequest{Where: `{"state":"none"}`, Delete: true}))(k.t)

	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = c.changePortion(r)
	}()
	time.Sleep(after)
	victim.Crash()
	<-ended
	victim.Start()
}

// killTimes are the moments at which a request is killed. They reach from its query to beyond its commit.
var killTimes = []time.Duration{
	1500 * time.Microsecond, 4500 * time.Microsecond, 6500 * time.Microsecond, 8500 * time.Microsecond,
	12500 * time.Microsecond, 40 * time.Millisecond,
}

func TestChangeWhereChangesAllKeysOrNoneAtAKill(t *testing.T) {
	const keys = 110
	for _, after := range killTimes {
		t.Run(after.String(), func(t *testing.T) {
			withKilling(t, keys, func(k killing) {
				r := &pb.ChangeWhereRequest{Where: isNew, Patch: credit, Returning: true, IdempotencyKey: "once"}
				k.killDuring(r, after)
				credited := k.credited(keys)
				retry := must.Value(k.survivor.changePatiently(r))(k.t)
				if (credited != 0 && credited != keys) || (credited == keys && !retry.IsDuplicate) {
					t.Errorf("%d keys were credited, and the retry is a duplicate: %t", credited, retry.IsDuplicate)
				}
				wantCount(t, "records", len(retry.Records), keys)
				wantCount(t, "credited keys", k.credited(keys), keys)
			})
		})
	}
}

func TestChangeWhereGoesOnAfterAKillInEachPortion(t *testing.T) {
	const keys = slowKeys + 1
	withKilling(t, keys, func(k killing) {
		k.slowDown()
		r := &pb.ChangeWhereRequest{Where: isNew, Patch: creditOnce, IdempotencyKey: "once"}
		count := 0
		for portion := range slowPortions {
			k.killDuring(r, killTimes[portion%len(killTimes)])
			retry := must.Value(k.survivor.changePatiently(r))(k.t)
			count += int(retry.Count)
			r.PageToken = retry.NextPageToken
		}
		wantCount(t, "counted keys", count, keys)
		wantCount(t, "credited keys", k.credited(keys), keys)
	})
}

// beforeUpgrade runs a test on some accounts in a cluster of the oldest version.
func beforeUpgrade(t *testing.T, accounts int, document func(int) string, test func(*site, *grpcClient)) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		cl := cluster.New(t, cluster.Config{Latency: 100 * time.Microsecond})
		cl.AddCoordinator(func(o *engine.Options) {
			o.Supports = coord.ClusterVersions{Oldest: coord.ClusterVersion8, Newest: coord.ClusterVersion8}
		})
		cl.Bootstrap()
		s := newSite(t, cl, cl.Engine(), fiveSeconds)
		for i := range accounts {
			s.putDocument(job(i), document(i))
		}
		test(s, connectGRPC(s, "").(*grpcClient))
	})
}

func TestChangeWhereHasTokensThatOlderCoordinatorsReadUntilTheUpgrade(t *testing.T) {
	beforeUpgrade(t, slowKeys+1, account, func(s *site, c *grpcClient) {
		s.slowDown()
		count, portions := c.changeAll(s.t, &pb.ChangeWhereRequest{Where: isNew, Scan: true, Patch: creditOnce})
		wantCount(t, "changed keys", count, slowKeys+1)
		old := regexp.MustCompile(`^(\d{1,3}\.([kp].*)?)?$`)
		for _, portion := range portions {
			if !old.MatchString(portion.NextPageToken) {
				t.Errorf("the token is %q", portion.NextPageToken)
			}
		}
	})
}

func TestChangeWhereKeepsFewerRecordsUntilTheUpgrade(t *testing.T) {
	beforeUpgrade(t, 1, accountWith(600_000), func(s *site, c *grpcClient) {
		r := &pb.ChangeWhereRequest{Where: isNew, Scan: true, Delete: true, Returning: true, IdempotencyKey: "once"}
		s.wantTooLarge(errOf(c.changePortion(r)), "512 KiB", "upgrade finish")
		r.IdempotencyKey = "" // Only a receipt has that limit.
		wantCount(t, "records", len(must.Value(c.changePortion(r))(s.t).Records), 1)
	})
}

func TestChangeWhereFinishesAnyCallThatAnOlderCoordinatorHasBegun(t *testing.T) {
	const keys = slowKeys + 5
	withAccounts(t, keys, account, func(s *site, c *grpcClient) {
		s.slowDown()
		r := &pb.ChangeWhereRequest{Where: isNew, Patch: credit, Returning: true, PageToken: "100.k"}
		records := 0
		for portion := 1; r.PageToken != ""; portion++ {
			r.IdempotencyKey = fmt.Sprint("once/", portion)
			r.Limit = new(int32(keys - 2 - records))
			response := must.Value(c.changePatiently(r))(s.t)
			records += len(response.Records)
			r.PageToken = response.NextPageToken
		}
		wantCount(t, "records", records, keys-2)
		wantCount(t, "credited keys", s.credited(keys), keys-2)
	})
}

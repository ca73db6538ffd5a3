package parity

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
)

// crowdedDocument returns a value whose array "tags" has too many elements for an index.
func crowdedDocument(padding int) string {
	return `{"tags":[` + strings.Repeat("0,", 256) + `1]}` + strings.Repeat(" ", padding)
}

// putDocuments stores a value under the names that a format gives to the numbers below count.
func (s *site) putDocuments(format string, count int, value string) {
	var all sync.WaitGroup
	for i := range count {
		all.Go(func() { s.putDocument(fmt.Sprintf(format, i), value) })
		if i%64 == 63 {
			all.Wait()
		}
	}
	all.Wait()
}

// refusedGetsDuring gets a key ten times a second while a function runs, and returns how many gets have failed.
func (s *site) refusedGetsDuring(run func()) (refused int) {
	ctx, stop := context.WithCancel(s.Context())
	var getting sync.WaitGroup
	getting.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			_, err := s.gate.Read(s.Context(), &entry.KeyRequest{Tenant: cluster.Tenant, Key: "other"})
			if err != nil && !errors.Is(err, coord.ErrKeyNotFound) {
				refused++
			}
		}
	})
	run()
	time.Sleep(time.Second) // The last page is charged at its end.
	stop()
	getting.Wait()
	return refused
}

// countAll adds up the pages of a count under "d/", and fails if one is rejected.
func (s *site) countAll(where, fields string) (count int) {
	query := queriers(s, "")["gRPC"]
	for token := ""; ; {
		page, failed := query(where, fmt.Sprintf(`"prefix":"d/","count":true,"page_token":%q`, token)+fields)
		if failed.reason != "" {
			s.t.Fatalf("after %d keys: %+v", count, failed)
		}
		count += int(page.Count)
		token = page.Next
		if token == "" {
			return count
		}
	}
}

func TestCountLeavesTheTenantItsOtherRequests(t *testing.T) {
	long := `{"tags":[1],"b":1}` + strings.Repeat(" ", coord.ShortValueBytes)
	short := long[:coord.ShortValueBytes]
	operations := coord.LimitsChange{OperationsPerSecond: new(int64(50))}
	bytes := coord.LimitsChange{BytesPerSecond: new(int64(100_000))}
	for name, c := range map[string]struct {
		value, fields string
		limits        coord.LimitsChange
	}{
		"reads":                 {long, "", operations},
		"reads of a scan":       {long, `,"scan":true`, operations},
		"bytes of reads":        {long, "", bytes},
		"bytes of short values": {short, "", bytes},
		"bytes of a scan":       {short, `,"scan":true`, bytes},
		"crowded keys":          {`{"b":1,` + crowdedDocument(0)[1:], "", operations},
	} {
		t.Run(name, func(t *testing.T) {
			withRedis(t, settings{}, func(s *site, _ *redisClient) {
				const keys = 120
				s.createIndex("d/", "tags[]")
				s.putDocuments("d/%d", keys, c.value)
				s.putDocument("other", "1")
				s.limit(c.limits)

				count := 0
				refused := s.refusedGetsDuring(func() { count = s.countAll(`{"tags[]":1,"b":1}`, c.fields) })
				if count != keys || refused > 0 {
					t.Errorf("the count is %d of %d, and %d gets were refused", count, keys, refused)
				}
			})
		})
	}
}

func TestQueryThatCannotAffordItsCrowdedKeysFailsAtTheTenantsRate(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		const keys = 60
		s.createIndex("d/", "tags[]")
		s.putDocuments("d/%d", keys, crowdedDocument(0))
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(5))})

		_, failed := queriers(s, "")["gRPC"](`{"tags[]":1}`, `"prefix":"d/"`)
		if reads := s.Engine().Queries.Reads.Load(); failed.reason != "RATE_LIMIT_EXCEEDED" || reads >= keys {
			t.Errorf("after %d reads: %+v", reads, failed)
		}
	})
}

func TestEachCrowdedKeyCostsARead(t *testing.T) {
	tier.Long(t)
	withScale(t, 1<<30, func(s *scale) {
		const keys = coord.MaxOpaqueKeys + 1
		s.createIndex("d/", "tags[]")
		s.putDocuments("d/%04d", keys, crowdedDocument(0))

		_, failed := queriers(s.site, "")["gRPC"](`{"tags[]":2}`, `"prefix":"d/"`)
		if reads := s.Engine().Queries.Reads.Load(); failed.reason != "" || reads != keys {
			t.Errorf("after %d reads: %+v", reads, failed)
		}
	})
}

func TestQueryReservesMemoryBeforeItReadsCrowdedKeys(t *testing.T) {
	withScale(t, 1<<40, func(s *scale) {
		const small, large = 40, 8
		s.createIndex("d/", "tags[]")
		s.putDocuments("d/a%d", small, crowdedDocument(0)) // These make the query expect small values.
		for i := range large {
			s.putDocument(fmt.Sprint("d/b", i), crowdedDocument(128<<10))
		}
		arrived := s.watchArrivals(nil)

		if count := s.countAll(`{"tags[]":1}`, ""); count != small+large || arrived.most.Load() > 0 {
			t.Errorf("the count is %d; %d bytes were not reserved", count, arrived.most.Load())
		}
	})
}

func TestListingReadsNoMoreLargeValuesAtOnceThanFit(t *testing.T) {
	tier.Long(t)
	withScale(t, 1<<40, func(s *scale) {
		const large = 2 << 20
		s.store(coord.TypeString, make([]byte, 2*coord.ShortValueBytes), numbered("a", 7)...) // These widen the window.
		s.store(coord.TypeString, make([]byte, large), numbered("b", 4)...)
		c := connectGRPC(s.site, "").(*grpcClient)
		got := s.weigh(func() {
			must.Value(c.stub.ListKeys(c.ctx, &pb.ListKeysRequest{TenantId: cluster.Tenant, IncludeValues: true}))(s.t)
		})
		if got.fetched > 2*large {
			t.Errorf("a page with one large value has fetched %d bytes", got.fetched)
		}
	})
}

func TestQueryWaitsForLargeTransactionsInsteadOfReadingTheirKeys(t *testing.T) {
	for _, keysEach := range []int{103, coord.MaxTransactionKeys} {
		t.Run(fmt.Sprint(keysEach), func(t *testing.T) {
			if keysEach == coord.MaxTransactionKeys {
				tier.Long(t)
			}
			withScale(t, 1<<40, func(s *scale) {
				s.createIndex("d/", "a")
				var running, locked sync.WaitGroup
				for _, prefix := range []string{"d/x", "d/y"} {
					locked.Add(1)
					hasLocked := sync.OnceFunc(locked.Done)
					req := cluster.Transaction(nil, numbered(prefix, keysEach), func(cluster.Values) cluster.Values {
						hasLocked()
						time.Sleep(100 * time.Millisecond)
						return cluster.Values{prefix + "1": `{"a":1}`}
					})
					req.TakesLocks = true
					running.Go(func() {
						must.Value(s.Engine().Transactions.Transact(s.Context(), coord.Free{}, req))(s.t)
					})
				}
				locked.Wait()

				count := s.countAll(`{"a":1}`, "")
				running.Wait()
				if reads := s.Engine().Queries.Reads.Load(); count != 2 || reads > uint64(keysEach/2) {
					t.Errorf("the count is %d, after %d reads", count, reads)
				}
			})
		})
	}
}

// Tokens are not sealed until an upgrade is finished.
func TestCursorOfAFullPageShowsNoOtherDocument(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		const each = 6
		s.createIndex("d/", "title")
		for i := range each {
			s.putDocument(fmt.Sprint("d/", i), fmt.Sprintf(`{"public":true,"title":"%d"}`, i))
			s.putDocument(fmt.Sprint("d/", i, "hidden"), fmt.Sprintf(`{"title":"%d hidden"}`, i))
		}

		query := queriers(s, "")["gRPC"]
		for _, order := range []string{`"order_by":["title"]`, `"order_by":["title"],"reverse":true`, `"scan":true`} {
			found := 0
			for token, first := "", true; first || token != ""; first = false {
				fields := fmt.Sprintf(`"prefix":"d/","limit":2,"page_token":%q,%s`, token, order)
				page, _ := query(`{"public":true}`, fields)
				found += len(page.Keys)
				token = page.Next
				opened := must.Value(s.gate.OpenPageToken(cluster.Tenant, token))(s.t)
				raw := must.Value(base64.RawURLEncoding.DecodeString(opened))(s.t)
				if strings.Contains(string(raw), "hidden") {
					t.Errorf("with %s, the cursor after %q is %q", order, page.Keys, raw)
				}
			}
			if found != each {
				t.Errorf("with %s, the pages have %d keys, want %d", order, found, each)
			}
		}
	})
}

func TestBatchGetsItsShareBesideACount(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		s.createIndex("d/", "tags[]")
		s.putDocuments("d/%d", 600, `{"tags":[1],"b":1}`+strings.Repeat(" ", coord.ShortValueBytes))
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(50))})
		var counting sync.WaitGroup
		counting.Go(func() { s.countAll(`{"tags[]":1,"b":1}`, "") })
		defer counting.Wait()
		time.Sleep(time.Second)

		c := connectGRPC(s, "").(*grpcClient)
		batch := &pb.BatchReadRequest{TenantId: cluster.Tenant, Keys: numbered("d/", 100)}
		for _, r := range must.Value(c.stub.BatchRead(c.ctx, batch))(s.t).Results {
			if failed := statusResult(r.Status); failed.reason != "" {
				s.t.Fatalf("a key of the batch: %+v", failed)
			}
		}
	})
}

func TestCountsAtOnceLeaveTheTenantItsOtherRequests(t *testing.T) {
	long := `{"tags":[1],"b":1}` + strings.Repeat(" ", coord.ShortValueBytes)
	for name, c := range map[string]struct {
		value, fields string
		counts, keys  int
	}{
		"two scans":           {long[:coord.ShortValueBytes], `,"scan":true`, 2, 200},
		"eight with an index": {long, "", 8, 100},
	} {
		t.Run(name, func(t *testing.T) {
			withRedis(t, settings{}, func(s *site, _ *redisClient) {
				s.createIndex("d/", "tags[]")
				s.putDocuments("d/%d", c.keys, c.value)
				s.putDocument("other", "1")
				s.limit(coord.LimitsChange{BytesPerSecond: new(int64(100_000))})

				refused := s.refusedGetsDuring(func() {
					var counting sync.WaitGroup
					for range c.counts {
						counting.Go(func() { s.countAll(`{"tags[]":1,"b":1}`, c.fields) })
						time.Sleep(1500 * time.Millisecond)
					}
					counting.Wait()
				})
				if refused > c.counts { // A first page behind a long loan puts the tenant in debt for a moment.
					t.Errorf("%d gets were refused", refused)
				}
			})
		})
	}
}

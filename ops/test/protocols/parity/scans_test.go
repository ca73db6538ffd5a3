package parity

import (
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/limit"
)

// scanRate is the tenant's limit of operations per second in the tests of scans.
const scanRate = 100

func (s *site) seedKeys(prefix string, count int) { (&rangeSite{site: s}).seed(prefix, count, false) }

// seedDead leaves tombstones that every scan visits, as if live keys lay between them.
func (s *site) seedDead(prefix string, count int) {
	for _, n := range s.Nodes() {
		n.Intercept(cluster.WithoutGaps(n.Store()))
	}
	(&rangeSite{site: s}).seed(prefix, count, true)
}

// costOf returns how many operations of a fully rested tenant a short request uses up, at scanRate.
func (s *site) costOf(request func()) int {
	time.Sleep(s.gate.Limiter().Delay(cluster.Tenant, scanRate))
	request()
	return int(math.Round(s.gate.Limiter().Delay(cluster.Tenant, scanRate).Seconds() * scanRate))
}

// scanCounts sums up the scans for clients on all nodes.
type scanCounts struct {
	scans, names atomic.Int64
	// A non-nil alter changes the result of each scan.
	alter func(ctx context.Context, page *coord.ScanPage) error
}

type countingReplica struct {
	coord.Replica
	*scanCounts
}

func (c countingReplica) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	return cluster.AroundListings(ctx, c.Replica, h, req, c.list)
}

func (c countingReplica) list(
	ctx context.Context, r coord.ListRequest, send cluster.ListFunc,
) (coord.ScanPage, error) {
	page, err := send(ctx, r)
	if !r.ForClient || err != nil {
		return page, err
	}
	c.scans.Add(1)
	c.names.Add(int64(page.Visited))
	if c.alter != nil {
		err = c.alter(ctx, &page)
	}
	return page, err
}

func (s *site) countScans(counts *scanCounts, nodes ...*cluster.Node) {
	for _, n := range nodes {
		n.Intercept(countingReplica{cluster.WithoutGaps(n.Store()), counts})
	}
}

// watchUntilListed opens a watch, and returns how many existing keys it has sent.
func watchUntilListed(g *grpcClient, prefix string) (keys int) {
	ctx, stop := context.WithCancel(g.ctx)
	defer stop()
	watch, err := g.stub.WatchKeys(ctx, &pb.WatchKeysRequest{TenantId: cluster.Tenant, Prefix: prefix})
	must.Succeed(g.site.t, err)
	for {
		update, err := watch.Recv()
		must.Succeed(g.site.t, err)
		keys += len(update.Changes)
		if !update.Resync {
			return keys
		}
	}
}

// streamKeys returns how many keys one call of ScanKeys sends.
func streamKeys(g *grpcClient, r *pb.ScanKeysRequest) (keys int) {
	r.TenantId = cluster.Tenant
	stream, err := g.stub.ScanKeys(g.ctx, r)
	must.Succeed(g.site.t, err)
	for {
		page, err := stream.Recv()
		if err == io.EOF {
			return keys
		}
		must.Succeed(g.site.t, err)
		keys += len(page.Keys)
	}
}

func TestEveryScanIsChargedForTheNamesThatItVisits(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		const keys, leases = 500, 250
		const all = keys + leases // A scan in the order of hashes passes the names of leases too.
		s.seedDead("dead/a/", keys)
		s.seedDead(coord.LeaseKey("ended/"), leases)
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(scanRate))})
		g := connectGRPC(s, "").(*grpcClient)
		h := connectHTTP(s, "").(*httpClient)

		redis := func(line string) func() { return func() { c.expect(line) } }
		list := func(c lister, r *pb.ListKeysRequest) func() { return func() { pagesOf(s, c, r) } }
		listLeases := func() {
			failed, _, _ := h.do(http.MethodGet, "/v1/tenants/"+cluster.Tenant+"/leases", "")
			must.Succeed(s.t, failed.err())
		}
		readRange := func() {
			step := &pb.Step{Kind: pb.Step_KIND_READ_RANGE, Range: &pb.KeyRange{Prefix: "dead/"}}
			_, err := g.stub.Transact(g.ctx, &pb.TransactRequest{TenantId: cluster.Tenant, Then: []*pb.Step{step}})
			must.Succeed(s.t, err)
		}
		for _, request := range []struct {
			name  string
			names int
			send  func()
		}{
			{"SCAN", all, redis("SCAN 0 MATCH none* -> [0 []]")},
			{"KEYS", keys, redis("KEYS dead/* -> []")},
			{"DBSIZE", all, redis("DBSIZE -> 1")},
			{"INFO", all, redis("INFO keyspace -> # Keyspace")},
			{"gRPC", keys, list(g, &pb.ListKeysRequest{})},
			{"HTTP", keys, list(h, &pb.ListKeysRequest{})},
			{"reverse", keys, list(h, &pb.ListKeysRequest{Reverse: true})},
			{"folders", keys, list(h, &pb.ListKeysRequest{Delimiter: "/"})},
			{"metadata", keys, list(g, &pb.ListKeysRequest{IncludeMetadata: true})},
			{"stream", all, func() { streamKeys(g, &pb.ScanKeysRequest{Raw: true, AnyOrder: true}) }},
			{"leases", leases, listLeases},
			{"watch", keys, func() { watchUntilListed(g, "dead/") }},
			{"range", keys, readRange},
			{"FLUSHDB", keys, redis("FLUSHDB -> OK")},
		} {
			// The rate refills meanwhile, and the request's own operations count too.
			want := request.names / limit.NamesPerOperation
			if cost := s.costOf(request.send); cost < want-1 || cost > want+3 {
				s.t.Errorf("%s costs %d operations, want about %d", request.name, cost, want)
			}
		}
	})
}

func TestNamesInAGapCostNothing(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		(&rangeSite{site: s}).seed("dead/", 500, true)
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(scanRate))})
		list := func() { c.expect("KEYS dead/* -> []") }
		first := s.costOf(list)
		if second := s.costOf(list); first < 19 || second > 1 {
			s.t.Errorf("the listings cost %d and %d operations, want about 20 and 1", first, second)
		}
	})
}

func TestShortScansAddUp(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		s.seedDead("dead/", 20)
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(scanRate))})
		cost := s.costOf(func() {
			for range 10 {
				c.expect("KEYS dead/* -> []")
			}
		})
		if want := 10 + 10*20/limit.NamesPerOperation; cost < want-1 || cost > want {
			s.t.Errorf("10 scans of 20 names cost %d operations, want %d", cost, want)
		}
	})
}

func TestNamesCountOnceInALargerCluster(t *testing.T) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, cluster.Config{Latency: 100 * time.Microsecond, Nodes: 5}, 1)
		s := newSite(t, c, c.Engine(), settings{})
		s.Fill("k", 10*limit.NamesPerOperation, "v")
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(scanRate))})
		redis := connectRedis(s, "").(*redisClient)
		if cost := s.costOf(func() { redis.expect("DBSIZE -> 250") }); cost != 1+10 {
			t.Errorf("the scan costs %d operations, want 11", cost)
		}
	})
}

func TestAbandonedScanIsCharged(t *testing.T) {
	outlastClient := func(ctx context.Context, _ *coord.ScanPage) error {
		<-ctx.Done()
		return ctx.Err()
	}
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		s.seedKeys("k", 500)
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(scanRate))})
		s.countScans(&scanCounts{alter: outlastClient}, s.Nodes()...)
		g := connectGRPC(s, "").(*grpcClient)

		cost := s.costOf(func() {
			ctx, cancel := context.WithTimeout(g.ctx, 2*time.Millisecond)
			defer cancel()
			r := &pb.ListKeysRequest{TenantId: cluster.Tenant, Prefix: "k", PageSize: 500}
			_, _ = g.stub.ListKeys(ctx, r) // The charge does not depend on the result.
			time.Sleep(time.Millisecond)
		})
		if cost < 20 || cost > 21 {
			s.t.Errorf("a scan of 500 names costs %d operations, want 21", cost)
		}
	})
}

func TestScansWithoutAQuorumAreCharged(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		s.seedKeys("k", 500)
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(1))})
		fail := func(context.Context, *coord.ScanPage) error { return coord.ErrReplicaUnavailable }
		s.countScans(&scanCounts{alter: fail}, s.Nodes()[1:]...)
		var served scanCounts
		served.alter = func(_ context.Context, page *coord.ScanPage) error {
			if page.Digest != 0 { // The node is asked again for its items, and a tenant pays for each name once.
				served.names.Add(-int64(page.Visited))
			}
			return nil
		}
		s.countScans(&served, s.Nodes()[0])

		if failed := redisResult(c.do("KEYS", "k*")); failed.reason == "" {
			s.t.Fatal("the listing has succeeded with one node")
		}
		owed := int64(s.gate.Limiter().Delay(cluster.Tenant, 1).Seconds()) + 2 // The rate has refilled meanwhile.
		if want := served.names.Load() / limit.NamesPerOperation; served.scans.Load() < 2 || owed < want {
			s.t.Errorf("%d attempts cost %d operations, want %d", served.scans.Load(), owed, want)
		}
	})
}

// Each request costs more than the tenant may use in a second.
func TestRequestsOutlastTheCostOfTheirOwnScans(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		s.seedDead("k/dead/", 1500)
		s.Put("k/long", strings.Repeat("v", coord.ShortValueBytes+1))
		s.seedKeys("many/", 2500)
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(scanRate / 5))})
		g := connectGRPC(s, "").(*grpcClient)
		rest := func() { time.Sleep(s.gate.Limiter().Delay(cluster.Tenant, scanRate/5)) }

		s.gate.Limiter().Meter(cluster.Tenant).Spend(coord.Operations(scanRate/5 - 3))
		lastNames := &pb.ListKeysRequest{Prefix: "k/", Start: "k/dead/01300", IncludeValues: true}
		if page, failed := g.page(lastNames); len(page.Values) != 1 {
			s.t.Errorf("a page with a long value: %q, %+v", page.Keys, failed)
		}
		for _, line := range []string{
			"DBSIZE -> 2502",
			"EVAL return(redis.call('keys','k/*')) 0 -> [k/long]",
			"EVAL return(#redis.call('scan',0,'match','none*')[2]) 0 -> 0",
			"RANDOMKEY -> <nil>",
		} {
			rest()
			if strings.HasPrefix(line, "RANDOMKEY") {
				c.expect("SELECT 1 -> OK") // This database is empty, so the command lists twice.
			}
			c.expect(line)
		}
		rest()
		if keys := streamKeys(g, &pb.ScanKeysRequest{Prefix: "many/"}); keys != 2500 {
			s.t.Errorf("the stream has %d keys, want 2500", keys)
		}
	})
}

func TestScanIterationEndsWithinALowRate(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		const keys = 3000
		s.seedKeys("k", keys)
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(scanRate / 10))})

		found := map[any]bool{}
		for cursor := "00"; cursor != "0"; {
			reply := c.do("SCAN", cursor, "MATCH", "k*", "COUNT", "1000")
			page, ok := reply.([]any)
			if !ok {
				s.t.Fatalf("after %d keys: %v", len(found), reply)
			}
			cursor = page[0].(string)
			for _, key := range page[1].([]any) {
				found[key] = true
			}
			if debt := s.gate.Limiter().Delay(cluster.Tenant, 0); debt > time.Second {
				s.t.Fatalf("a page has left a debt of %v", debt)
			}
		}
		if len(found) != keys {
			s.t.Errorf("found %d keys, want %d", len(found), keys)
		}
	})
}

func TestLongListingsLeaveHalfOfTheRate(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		const keys = 4000
		s.seedKeys("k", keys)
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(30))})
		g := connectGRPC(s, "").(*grpcClient)

		for name, list := range map[string]func(){
			"DBSIZE":   func() { c.do("DBSIZE") },
			"KEYS":     func() { c.expect("KEYS k*x -> []") },
			"a stream": func() { streamKeys(g, &pb.ScanKeysRequest{Prefix: "k"}) },
		} {
			s.gate.Limiter().Forget() // Each listing finds a full rate.
			if refused := s.refusedGetsDuring(list); refused > 0 {
				s.t.Errorf("%s has got %d gets refused", name, refused)
			}
		}
	})
}

func TestConcurrentScansLeaveASmallDebt(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		s.seedKeys("k", 3000)
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(scanRate))})

		var scans sync.WaitGroup
		for range 24 {
			c := connectRedis(s, "").(*redisClient)
			scans.Go(func() { c.do("SCAN", "0", "MATCH", "none*") })
		}
		scans.Wait()
		if debt := s.gate.Limiter().Delay(cluster.Tenant, 0); debt > 3*time.Second {
			s.t.Errorf("the scans have left a debt of %v", debt)
		}
	})
}

func TestWatchListsOnlyWhenEarlierScansArePaid(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		s.seedDead("dead/", 1000)
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(1))})
		c.expect("KEYS dead/* -> []")
		var unpaid atomic.Int64
		s.countScans(&scanCounts{alter: func(context.Context, *coord.ScanPage) error {
			if s.gate.Limiter().Delay(cluster.Tenant, 0) > 0 {
				unpaid.Add(1)
			}
			return nil
		}}, s.Nodes()...)

		if keys := watchUntilListed(connectGRPC(s, "").(*grpcClient), "seed"); keys != 1 || unpaid.Load() > 0 {
			s.t.Errorf("the watch has sent %d keys, and %d scans while the tenant was in debt", keys, unpaid.Load())
		}
	})
}

func TestInfoLeavesALowRateToCommands(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		s.seedKeys("k", 3000)
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(scanRate))})
		c.expect("INFO keyspace -> # Keyspace\r\ndb0:keys=")
		c.expect("GET seed -> v")
	})
}

func TestPageOfARestrictedTokenIsOneScan(t *testing.T) {
	tier.Long(t)
	attack(t, func(s *site, token string) {
		const foreign = 20_000
		s.seedKeys("out/", foreign)
		hashes := map[uint64]bool{}
		for i := range foreign {
			hashes[uint64(plainToken(cluster.Tenant, fmt.Sprintf("out/%05d", i)))>>11] = true
		}
		var counts scanCounts
		s.countScans(&counts, s.Nodes()[0])
		c := connectRedis(s, token).(*redisClient)

		pages := int64(0)
		for cursor := "00"; cursor != "0"; {
			cursor = c.do("SCAN", cursor, "MATCH", "in/none*").([]any)[0].(string)
			pages++
			if at, _ := strconv.ParseUint(cursor, 10, 64); hashes[at] {
				s.t.Errorf("the cursor %s is the hash of a foreign key", cursor)
			}
		}
		if pages != 2 || counts.scans.Load() != pages || counts.names.Load() > foreign*9/8 {
			s.t.Errorf("%d pages took %d scans of %d names", pages, counts.scans.Load(), counts.names.Load())
		}
	})
}

package parity

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/lease"
)

// slowRate is a byte rate that needs several seconds for one large value.
const slowRate = largeBytes / 4

func TestEachVersionIsChargedOnce(t *testing.T) {
	t.Parallel()
	withScale(t, 1<<40, func(s *scale) {
		c := connectRedis(s.site, "").(*redisClient)
		c.expect("SET expiring 1 EX 1000 -> OK")
		for command, values := range map[string]int64{
			"SET k VALUE": 1, "GET k": 1, "MGET k k": 2, "SET absent VALUE XX": 1, "SETNX k 1": 1,
			"SET k VALUE XX": 2, "APPEND k 1": 2, "EXPIRE k 10": 2,
			"MSETNX x VALUE y 1": 1, "MSETNX k 1 z 1": 1, // These fit into one round, and the next two need locks.
			"MSETNX a VALUEVALUEVALUE b 1": 3 * 3, // The record and the key get the value, and the record is fetched.
			"MSETNX k 1 expiring 1":        1 + 4, // After the round, the lock and the unlock each fetch and write it.
		} {
			s.store(coord.TypeString, []byte(largeText), "k")
			c.expect("PERSIST k -> 1") // With a TTL, two keys would need locks.
			got := s.weigh(func() { c.do(strings.Fields(strings.ReplaceAll(command, "VALUE", largeText))...) })
			if more := got.charged - values*largeBytes; more < 0 || more > 1<<10 {
				t.Errorf("%s: %+v, want a charge of %d values", command, got, values)
			}
		}
		got := s.weigh(func() { c.block(slices.Repeat([][]string{{"STRLEN", "k"}, {"STRLEN", "b"}}, 5)...) })
		if got.charged < 5*largeBytes {
			t.Errorf("five steps that read a value: %+v", got)
		}
		if got := s.weigh(s.Converge); got.charged != 0 {
			t.Errorf("a repair: %+v", got)
		}
		s.Fill(strings.Repeat("k", 500), 10, "1")
		if got := s.weigh(func() { c.do("KEYS", "*") }); got.charged < 5000 {
			t.Errorf("a listing of 5000 bytes: %+v", got)
		}
	})
}

func TestConcurrentRequestsStayNearTheByteRate(t *testing.T) {
	t.Parallel()
	withScale(t, slowRate, func(s *scale) {
		const slots = 8
		keys := numbered("k", 4*slots)
		s.store(coord.TypeString, []byte(largeText), keys...)
		for _, command := range []string{"STRLEN KEY", "SETNX KEY 1", "LCS KEY absent"} {
			var commands [][]string
			for _, key := range keys {
				commands = append(commands, strings.Fields(strings.Replace(command, "KEY", key, 1)))
			}
			for form, send := range map[string]func(){
				"in a pipeline": func() { connectRedis(s.site, "").(*redisClient).pipeline(commands...) },
				"on many connections": func() {
					var all sync.WaitGroup
					for _, command := range commands {
						c := connectRedis(s.site, "").(*redisClient)
						all.Go(func() { c.do(command...) })
					}
					all.Wait()
				},
			} {
				s.gate.Limiter().Forget()
				const most = slots + 2 // The first two commands of a pipeline also pay for their locks.
				if got := s.weigh(send); got.charged < largeBytes || got.charged > most*largeBytes+1<<10 {
					t.Errorf("%s %s: %+v, want 1 to %d values", command, form, got, most)
				}
			}
		}

		c := connectRedis(s.site, "").(*redisClient)
		s.gate.Limiter().Forget()
		got := s.weigh(func() {
			beyondATransaction := slices.Repeat(keys, coord.MaxTransactionKeys/len(keys)+1)
			exists := append([]string{"EXISTS"}, beyondATransaction...)
			c.expectReply(exists, fmt.Sprint(len(beyondATransaction)))
			c.expectReply(exists, "RATE_LIMIT_EXCEEDED")
		})
		if got.charged > coord.MaxCollectedBytes+(slots+1)*largeBytes {
			t.Errorf("one request with many keys: %+v", got)
		}
		s.gate.Limiter().Forget()
		r := redisResult(c.pipeline(slices.Repeat([][]string{append([]string{"MGET"}, numbered("absent", 2*slots)...)},
			2*slots)...))
		if r.reason != "" {
			t.Errorf("cheap requests beyond the slots: %+v", r)
		}
	})
}

func TestFirstRequestAfterANewByteRateIsCharged(t *testing.T) {
	for name, first := range map[string]string{
		"update": "SETRANGE k 999999 x -> 1000000", "write": "SET k " + largeText + " -> OK",
	} {
		t.Run(name, func(t *testing.T) {
			withRedis(t, settings{}, func(s *site, c *redisClient) {
				_, err := s.Engine().Tenants.SetTenantLimits(s.Context(), cluster.Tenant,
					coord.LimitsChange{BytesPerSecond: new(int64(slowRate))})
				must.Succeed(t, err)
				c.expect(first)
				c.expectReply([]string{"GET", "other"}, "RATE_LIMIT_EXCEEDED")
			})
		})
	}
}

func TestAbandonedReadsStayNearTheByteRate(t *testing.T) {
	t.Parallel()
	withScale(t, slowRate, func(s *scale) {
		s.store(coord.TypeString, []byte(largeText), "k")
		got := s.weigh(func() {
			for range 50 {
				ctx, cancel := context.WithCancel(s.Context())
				time.AfterFunc(time.Microsecond, cancel)
				if _, err := s.gate.Read(ctx, &entry.KeyRequest{Tenant: cluster.Tenant, Key: "k"}); err == nil {
					t.Error("a cancelled read has succeeded")
				}
			}
		})
		if got.charged < largeBytes || got.charged > 8*largeBytes {
			t.Errorf("%+v, want 1 to 8 values", got)
		}
	})
}

func TestATenantThatWaitsDoesNotDelayItsStream(t *testing.T) {
	t.Parallel()
	withScale(t, slowRate, func(s *scale) {
		l := s.gate.Limiter()
		for range 8 {
			pass, err := l.Enter(cluster.Tenant, 0, time.Now().Add(time.Minute))
			must.Succeed(t, err)
			must.Succeed(t, pass.AwaitSlot())
			defer pass.End(nil)
		}
		stream, err := connectGRPC(s.site, "").(*grpcClient).stub.Pipeline(s.Context())
		must.Succeed(t, err)
		var request pb.PipelineRequest
		for id, tenant := range []string{"other", cluster.Tenant, "other"} {
			request.Operations = append(request.Operations, &pb.PipelineOperation{
				Id: uint64(id), Kind: pb.PipelineOperation_KIND_READ, TenantId: tenant, Key: "k",
			})
		}
		must.Succeed(t, stream.Send(&request))
		var order []uint64
		for len(order) < 3 {
			response, err := stream.Recv()
			must.Succeed(t, err)
			for _, answer := range response.Answers {
				order = append(order, answer.Id)
			}
		}
		if order[2] != 1 {
			t.Errorf("the responses have the order %v, want 1 last", order)
		}
	})
}

func TestAPausedWatchSendsHeartbeats(t *testing.T) {
	t.Parallel()
	withScale(t, 100, func(s *scale) {
		s.store(coord.TypeString, []byte(largeText), "k", "later")
		ctx, cancel := context.WithTimeout(s.Context(), 40*time.Second)
		defer cancel()
		stream, err := connectGRPC(s.site, "").(*grpcClient).stub.WatchKeys(ctx, &pb.WatchKeysRequest{
			TenantId: cluster.Tenant, IncludeValues: true,
		})
		must.Succeed(t, err)
		for _, want := range []int{1, 0, 0} {
			if update, err := stream.Recv(); err != nil || len(update.Changes) != want {
				t.Fatalf("%d changes, %v; want %d", len(update.GetChanges()), err, want)
			}
		}
		s.store(coord.TypeString, []byte("1"), "k")
		s.limit(coord.LimitsChange{BytesPerSecond: new(int64(coord.NoLimit))})
		for changes := 0; changes == 0; {
			update, err := stream.Recv()
			must.Succeed(t, err)
			changes = len(update.Changes)
		}
	})
}

func TestWhatGoesOnInDebt(t *testing.T) {
	t.Parallel()
	withScale(t, slowRate, func(s *scale) {
		redis := connectRedis(s.site, "").(*redisClient)
		grpc := connectGRPC(s.site, "").(*grpcClient)
		s.store(coord.TypeString, []byte(largeText), "large")
		request := &lease.Request{Tenant: cluster.Tenant, Name: "lease", Holder: "holder"}
		held, err := s.gate.Leases.Acquire(s.Context(), request)
		must.Succeed(t, err)

		// The first stage of the script causes the debt.
		redis.expectReply(eval("redis.call('get', KEYS[1]) return redis.call('keys', 'l*')", "large"), "[large]")
		s.gate.Limiter().Forget()
		redis.expectReply(eval("return redis.call('set', 'other', #redis.call('get', KEYS[1]))", "large"), "OK")
		redis.expect("GET other -> ERR RATE_LIMIT_EXCEEDED")
		request.Token = held.Token
		_, err = s.gate.Leases.Acquire(s.Context(), request)
		must.Succeed(t, err)

		for _, r := range grpc.costliest() {
			got := r.send([]string{"large"}, "")[0]
			if got.reason != "RATE_LIMIT_EXCEEDED" &&
				(strings.HasPrefix(r.name, "Import") || strings.HasPrefix(r.name, "Watch")) {
				t.Errorf("%s: %+v", r.name, got)
			}
		}
	})
}

func TestWatchesKeepToTheByteRate(t *testing.T) {
	t.Parallel()
	withScale(t, 4*largeBytes, func(s *scale) {
		const watches, seconds = 4, 4
		ctx, cancel := context.WithCancel(s.Context())
		var all sync.WaitGroup
		var received, last [watches]int
		for i := range watches {
			stream, err := connectGRPC(s.site, "").(*grpcClient).stub.WatchKeys(ctx, &pb.WatchKeysRequest{
				TenantId: cluster.Tenant, IncludeValues: true,
			})
			must.Succeed(t, err)
			all.Go(func() {
				for update, err := stream.Recv(); err == nil; update, err = stream.Recv() {
					for _, change := range update.Changes {
						received[i] = received[i] + len(change.Value)
						last[i] = len(change.Value)
					}
				}
			})
		}
		for range 10 * seconds {
			time.Sleep(time.Second / 10)
			s.store(coord.TypeString, []byte(largeText), "k")
		}
		s.store(coord.TypeString, []byte("1"), "k")
		time.Sleep(seconds * time.Second)
		cancel()
		all.Wait()
		for i := range watches {
			if received[i] < largeBytes || received[i] > (seconds+3)*largeBytes || last[i] != 1 {
				t.Errorf("watch %d has received %d bytes, and last a value of %d", i, received[i], last[i])
			}
		}
	})
}

package parity

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	goclient "github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// largeRead reads keys in one call, and returns their values, with "" for an absent key.
type largeRead func(s *site, redis *redisClient, keys []string) []string

func byMGet(_ *site, redis *redisClient, keys []string) (values []string) {
	for _, value := range redis.do(append([]string{"MGET"}, keys...)...).([]any) {
		text, _ := value.(string)
		values = append(values, text)
	}
	return values
}

func byBatchRead(s *site, _ *redisClient, keys []string) (values []string) {
	c := connectGRPC(s, "").(*grpcClient)
	request := &pb.BatchReadRequest{TenantId: cluster.Tenant, Keys: keys}
	for _, r := range must.Value(c.stub.BatchRead(c.ctx, request))(s.t).Results {
		values = append(values, string(r.GetResponse().GetValue()))
	}
	return values
}

// Each node has more of the keys than one call to it may name. The two accounts are the first key and the last.
func TestLargeReadsSeeNoHalfOfATransfer(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		nodes    int
		database string
		read     largeRead
	}{
		"MGET":                     {3, "0", byMGet},
		"MGET in another database": {3, "3", byMGet},
		"a batch":                  {3, "0", byBatchRead},
		"a batch on four nodes":    {4, "0", byBatchRead},
	} {
		t.Run(name, func(t *testing.T) {
			cluster.InVirtualTime(t, func(t *testing.T) {
				cl := newCluster(t, cluster.Config{Latency: time.Millisecond, Nodes: c.nodes}, 1)
				s := newSite(t, cl, cl.Engine(), settings{})
				writer := connectRedis(s, "").(*redisClient)
				reader := connectRedis(s, "").(*redisClient)
				writer.expect("SELECT "+c.database+" -> OK", "MSET a 0 z 0 -> OK")
				reader.expect("SELECT " + c.database + " -> OK")

				middle := numbered("m", 2*coord.MaxNamedKeys+1)
				slices.Sort(middle)
				want := make([]string, len(middle))
				for _, i := range []int{0, coord.MaxNamedKeys - 2, coord.MaxNamedKeys - 1, len(middle) - 1} {
					want[i] = middle[i]
					writer.expect(fmt.Sprintf("SET %s %[1]s -> OK", middle[i]))
				}

				stop := transferUntilStopped(writer)
				defer stop()
				for range 3 {
					values := c.read(s, reader, slices.Concat([]string{"a", "z"}, middle))
					a := must.Value(strconv.Atoi(values[0]))(t)
					z := must.Value(strconv.Atoi(values[1]))(t)
					if a+z != 0 || !slices.Equal(values[2:], want) {
						t.Errorf("a is %d, z is %d, and the others have %q", a, z, strings.Join(values[2:], ""))
					}
				}
			})
		})
	}
}

func transferUntilStopped(c *redisClient) (stop func()) {
	stopped := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for {
			select {
			case <-stopped:
				return
			default:
				c.block([]string{"DECR", "a"}, []string{"INCR", "z"})
			}
		}
	})
	return func() {
		close(stopped)
		running.Wait()
	}
}

func TestRedisRefusesToReadTooManyKeys(t *testing.T) {
	withRedis(t, settings{}, func(_ *site, c *redisClient) {
		keys := strings.Repeat(" k", coord.MaxReadKeys)
		c.expect("SET k v -> OK", "EXISTS"+keys+" -> 100000")
		c.expect("MGET k" + keys + " -> ERR invalid request: the command reads 100001 keys, want at most 100000")
	})
}

func TestRedisFailsALargeReadIfOneKeyIsRefused(t *testing.T) {
	withRedis(t, settings{}, func(_ *site, c *redisClient) {
		keys := append(numbered("k", 2*coord.MaxTransactionKeys), strings.Repeat("k", 1<<16))
		for _, command := range []string{"EXISTS", "MGET"} {
			if reply := fmt.Sprint(c.do(append([]string{command}, keys...)...)); !strings.HasPrefix(reply, "ERR") {
				t.Errorf("%s replies %.40s, want an error", command, reply)
			}
		}
	})
}

func TestBatchReadRefusesMoreResultsThanFitItsResponse(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		c := connectGRPC(s, "").(*grpcClient)
		request := &pb.BatchReadRequest{TenantId: cluster.Tenant, Keys: numbered("k", coord.MaxReadKeys)}
		if _, err := c.stub.BatchRead(c.ctx, request); !strings.Contains(fmt.Sprint(err), "set max_response_bytes") {
			t.Errorf("got %v, want a refusal that names the field", err)
		}
	})
}

func TestRedisRefusesToReadTooManyBytes(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		large := s.Fill("large", 4, strings.Repeat("v", 9<<20))
		for _, absent := range [][]string{nil, numbered("absent", coord.MaxTransactionKeys)} {
			c.expectReply(slices.Concat([]string{"EXISTS"}, absent, large[:3]), "3")
			for _, command := range []string{"EXISTS", "MGET"} {
				reply := fmt.Sprint(c.do(slices.Concat([]string{command}, absent, large)...))
				if !strings.HasPrefix(reply, "ERR invalid request") || !strings.Contains(reply, "32 MiB") {
					t.Errorf("%s with %d absent keys replies %.100s", command, len(absent), reply)
				}
			}
		}
	})
}

func TestRedisReadsManyKeysThatAllExist(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		keys := s.Fill("k", coord.MaxTransactionKeys+1, "v")
		c.expectReply(append([]string{"EXISTS"}, keys...), strconv.Itoa(len(keys)))
	})
}

func TestRedisPaysForALargeReadAfterwards(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		keys := s.Fill("k", coord.MaxTransactionKeys+1, strings.Repeat("v", 200))
		s.limit(coord.LimitsChange{BytesPerSecond: new(int64(20_000))})
		exists := append([]string{"EXISTS"}, keys...)
		c.expectReply(exists, strconv.Itoa(len(keys)))
		if reply := fmt.Sprint(c.do(exists...)); !strings.Contains(reply, "RATE_LIMIT_EXCEEDED") {
			t.Errorf("the next large read gets %.200s", reply)
		}
	})
}

// getMany calls GetMany of a new Go client.
func (s *site) getMany(options goclient.Options, keys []string) (map[string][]byte, error) {
	options.Tenant = cluster.Tenant
	c := must.Value(goclient.New([]*grpc.ClientConn{dialGRPC(s)}, options))(s.t)
	defer c.Close()
	return c.GetMany(s.Context(), keys)
}

func (s *site) expectGetManyOnlyAtOne(keys []string, refusal string) {
	s.t.Helper()
	values, err := s.getMany(goclient.Options{}, keys)
	if len(values) > 0 || !errors.Is(err, goclient.ErrInvalidRequest) || !strings.Contains(err.Error(), refusal) {
		s.t.Errorf("at quorum: %d values, %v", len(values), err)
	}
	values, err = s.getMany(goclient.Options{Level: goclient.One, Timeout: time.Minute}, keys)
	if len(values) != len(keys) || err != nil {
		s.t.Errorf("at one: %d values, %v", len(values), err)
	}
}

func TestGetManyRefusesTooManyBytesForOneMoment(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		s.expectGetManyOnlyAtOne(s.Fill("large", 4, strings.Repeat("v", 9<<20)), "32 MiB")
	})
}

func TestGetManyTakesAsManyKeysAsItsRefusalNames(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		keys := s.Fill("k", 1000, "v")
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(30))})
		_, err := s.getMany(goclient.Options{}, keys)
		var most int
		_, limit, _ := strings.Cut(fmt.Sprint(err), "want at most ")
		if _, scanErr := fmt.Sscanf(limit, "%d", &most); scanErr != nil || !errors.Is(err, goclient.ErrInvalidRequest) {
			t.Fatalf("got %v, want a refusal with the limit", err)
		}
		if values, err := s.getMany(goclient.Options{}, keys[:most]); len(values) != most || err != nil {
			t.Errorf("%d keys: %d values, %v", most, len(values), err)
		}
	})
}

// Other requests take half of the byte rate. Meanwhile, transfers change the first key and the last.
func TestGetManyShowsOneMomentUnderAByteRate(t *testing.T) {
	withRedis(t, settings{}, func(s *site, writer *redisClient) {
		value := strings.Repeat("v", 10_000)
		keys := append(s.Fill("m", 80, value), "a", "z")
		writer.expect("MSET a 0 z 0 -> OK")
		s.limit(coord.LimitsChange{BytesPerSecond: new(int64(10 * len(value)))})
		var others sync.WaitGroup
		defer others.Wait()
		others.Go(func() {
			for range 100 {
				writer.do("GET", keys[0])
				writer.block([]string{"DECR", "a"}, []string{"INCR", "z"})
				time.Sleep(150 * time.Millisecond)
			}
		})

		time.Sleep(time.Second)
		began := time.Now()
		values := must.Value(s.getMany(goclient.Options{Timeout: time.Minute}, keys))(t)
		a := must.Value(strconv.Atoi(string(values["a"])))(t)
		z := must.Value(strconv.Atoi(string(values["z"])))(t)
		if a+z != 0 || a == 0 || len(values) != len(keys) {
			t.Errorf("after %v, a is %d and z is %d, among %d values", time.Since(began), a, z, len(values))
		}
	})
}

func TestWholeBatchReadFailsIfItsResponseIsTooSmall(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		c := connectGRPC(s, "").(*grpcClient)
		keys := s.Fill("k", 2, strings.Repeat("v", 3<<20))
		request := &pb.BatchReadRequest{TenantId: cluster.Tenant, Keys: keys, Whole: true}
		if _, err := c.stub.BatchRead(c.ctx, request); !strings.Contains(fmt.Sprint(err), "set max_response_bytes") {
			t.Errorf("got %v, want a refusal that names the field", err)
		}
	})
}

func TestConcurrentWholeReadsStayNearTheByteRate(t *testing.T) {
	t.Parallel()
	withScale(t, slowRate, func(s *scale) {
		const slots, reads = 8, 32
		keys := numbered("k", 2)
		s.store(coord.TypeString, []byte(largeText), keys...)
		c := connectGRPC(s.site, "").(*grpcClient)
		s.gate.Limiter().Forget()
		got := s.weigh(func() {
			var all sync.WaitGroup
			for range reads {
				request := &pb.BatchReadRequest{TenantId: cluster.Tenant, Keys: keys, Whole: true}
				all.Go(func() { _, _ = c.stub.BatchRead(c.ctx, request) }) // Most are rejected.
			}
			all.Wait()
		})
		if got.charged < largeBytes || got.charged > (slots+1)*2*largeBytes {
			t.Errorf("%+v, want the values of 1 to %d reads", got, slots+1)
		}
	})
}

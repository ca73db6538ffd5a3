package parity

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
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

package parity

import (
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const incrementBothScript = `redis.call('INCR', KEYS[1]) return redis.call('INCR', 'y')`

func TestTransactionsOfEveryKindCommitInOneRound(t *testing.T) {
	cluster.InVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, cluster.Config{Latency: time.Millisecond}, 1)
		s := newSite(t, c, c.Engine(), settings{})
		redis := connectRedis(s, "").(*redisClient)
		stub := pb.NewCoordinatorServiceClient(dialGRPC(s))
		transact := func(idempotencyKey string) {
			must.Value(stub.Transact(s.Context(), &pb.TransactRequest{
				TenantId: cluster.Tenant, IdempotencyKey: idempotencyKey, Then: []*pb.Step{
					{Kind: pb.Step_KIND_INCREMENT, Key: "x", Delta: 1},
					{Kind: pb.Step_KIND_INCREMENT, Key: "y", Delta: 1},
				},
			}))(t)
		}
		block := func() { redis.block([]string{"INCR", "x"}, []string{"INCR", "y"}) }

		done := 0
		for name, incrementBoth := range map[string]func(){
			"a transaction":                         func() { transact("") },
			"a transaction with an idempotency key": func() { transact("once") },
			"a block":                               block,
			"a watched block": func() {
				redis.do("WATCH", "x", "unchanged")
				block()
			},
			"a script": func() { redis.do("EVAL", incrementBothScript, "2", "x", "y") },
		} {
			before := c.Commits()
			incrementBoth()
			time.Sleep(10 * time.Millisecond) // The releases reach the replicas.

			after := c.Commits()
			if after.Paths[coord.PathOneRound] != before.Paths[coord.PathOneRound]+1 || after.All != before.All+1 {
				t.Errorf("%s has led from %v to %v", name, before, after)
			}
			done++
			redis.expect(fmt.Sprint("GET x -> ", done), fmt.Sprint("GET y -> ", done))
		}

		transact("once")
		redis.expect(fmt.Sprint("GET x -> ", done))
		if commits := c.Commits(); commits.WithLocks() > 0 {
			t.Errorf("some have taken locks: %v", commits)
		}
	})
}

// Such a script needs several rounds to discover its keys, each of which follows the release of the one before.
func TestScriptsWithAKeyOutsideKEYSCommitInOneRound(t *testing.T) {
	cluster.InVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, cluster.Config{Latency: time.Millisecond}, 1)
		redis := connectRedis(newSite(t, c, c.Engine(), settings{}), "").(*redisClient)

		const runs = 30
		for range runs {
			redis.do("EVAL", incrementBothScript, "1", "x")
			time.Sleep(time.Second) // The releases reach the replicas, and no key counts as shared any more.
		}

		redis.expect(fmt.Sprint("GET x -> ", runs), fmt.Sprint("GET y -> ", runs))
		if commits := c.Commits(); commits.Paths[coord.PathOneRound] != runs {
			t.Errorf("got %v, want all in one round", commits)
		}
	})
}

func TestOnlyBlindPipelinesReplaceExpiringValuesInOneRound(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		for range 2 {
			c.expect("SET a 1 EX 100 -> OK", "SET b 1 EX 100 -> OK")
			time.Sleep(10 * time.Millisecond) // The releases reach the replicas.
		}
		if commits := s.Commits(); commits.WithLocks() > 0 {
			t.Errorf("plain SETs have taken locks: %v", commits)
		}

		c.expect("SET a 2 XX -> OK", "SET b 2 -> OK")
		if commits := s.Commits(); commits.Paths[coord.PathExpiry] != 1 {
			t.Errorf("a SET that relies on a live value has not taken locks: %v", commits)
		}
	})
}

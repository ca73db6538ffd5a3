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
	"github.com/pairdb/coordinator/rpc/entry"
)

// race runs each function in a loop, on its own connection to one of two coordinators, while messages overtake others.
func race(t *testing.T, config cluster.Config, loops ...func(c *redisClient, round int)) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		config.Latency = 100 * time.Microsecond
		cl := newCluster(t, config, 1)
		sites := []*site{newSite(t, cl, cl.Engine(), settings{})}
		sites = append(sites, newSite(t, cl, cl.AddCoordinator(nil).Engine(), settings{}))
		connectRedis(sites[0], "").(*redisClient).expect("MSET a 0 b 0 -> OK")
		cl.SetDelay(2 * time.Millisecond)

		var all sync.WaitGroup
		for i, loop := range loops {
			c := connectRedis(sites[i%2], "").(*redisClient)
			all.Go(func() {
				for round := 1; round <= 40 && !t.Failed(); round++ {
					loop(c, round)
				}
			})
		}
		all.Wait()
	})
}

func TestNobodySeesHalfACommand(t *testing.T) {
	write := func(c *redisClient, round int) {
		c.expect(fmt.Sprintf("MSET a %d b %[1]d -> OK", round))
		c.expect("DEL a b -> 2")
	}
	read := func(c *redisClient, _ int) {
		if values := c.do("MGET", "a", "b").([]any); values[0] != values[1] {
			c.site.t.Errorf("MGET: %v", values)
		}
		if n := fmt.Sprint(c.do("EXISTS", "a", "b")); n != "0" && n != "2" {
			c.site.t.Errorf("EXISTS: %v", n)
		}
	}
	race(t, cluster.Config{}, write, read, read, read)
}

func TestNobodySeesAPipelineOutOfOrder(t *testing.T) {
	write := func(c *redisClient, round int) {
		c.expect(fmt.Sprint("SET a ", round-1, " -> OK"), fmt.Sprint("SET a ", round, " -> OK"),
			fmt.Sprint("SET b ", round, " -> OK"))
	}
	read := func(c *redisClient, _ int) {
		replies := c.pipeline([]string{"GET", "b"}, []string{"GET", "a"})
		flag, _ := strconv.Atoi(replies[0].(string))
		data, _ := strconv.Atoi(replies[1].(string))
		if flag > data {
			c.site.t.Errorf("the flag is %d, and the data before it %d", flag, data)
		}
	}
	race(t, cluster.Config{}, write, read, read, read)
}

func TestPipelinesSucceedOnBusyKeys(t *testing.T) {
	set := func(c *redisClient, _ int) { c.expect("SET a 1 -> OK") }
	add := func(c *redisClient, _ int) { c.expect("SADD s m -> ") }
	pipeline := func(c *redisClient, _ int) { c.expect("SET b 1 -> OK", "SET a 1 -> OK", "GET b -> 1", "SCARD s -> ") }
	several := func(c *redisClient, _ int) { c.expect("MSET a 1 b 1 -> OK", "MGET a b -> [1 1]") }
	race(t, cluster.Config{ReplicationFactor: 1}, set, set, set, add, pipeline, pipeline, several, several)
}

func TestPipelineSharesATransaction(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		before := s.transactions()
		c.expect("SET a 1 -> OK", "LPUSH a x -> WRONGTYPE", "PING -> PONG", "INCR a -> 2", "HSET h f v -> 1",
			"EVAL return(redis.call('sadd','s','m')) 0 -> 1", "SADD s n -> 1", "MULTI -> OK", "INCR n -> QUEUED",
			"EXEC -> [1]", "MGET a n -> [2 1]", "SCARD s -> 2")
		if n := s.transactions() - before; n != 1 {
			t.Errorf("the pipeline has needed %d transactions, want 1", n)
		}
	})
}

func TestErrorOfOneCommandSparesItsNeighbours(t *testing.T) {
	withRedis(t, settings{Options: entry.Options{MaxValue: 100, MaxMembers: 2}}, func(s *site, c *redisClient) {
		c.expect("INCR n -> 1", "SET k "+strings.Repeat("v", 101)+" -> ERR invalid request", "INCR n -> 2")
		c.expect("INCR n -> 3", "SETRANGE k 10485760 v -> ERR string exceeds", "INCR n -> 4", "EXISTS k -> 0")
	})
}

func TestPipelineKeepsItsOrderUnderAUniqueIndex(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		const x, y = `{"e":"x"}`, `{"e":"y"}`
		s.declare("u/", "e")
		c.expect("SET u/a " + x + " -> OK")
		c.expect("DEL u/a -> 1", "SET u/b "+x+" -> OK", "SET u/b "+y+" -> OK", "SET u/c "+x+" -> OK")
		c.expect("INCR n -> 1", "SET u/d "+x+" -> ERR NOT_UNIQUE", "DEL u/c -> 1", "INCR n -> 2", "EXISTS u/d -> 0")
	})
}

func TestNoWriteOvertakesOneThatMayFollow(t *testing.T) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		cl := newCluster(t, cluster.Config{Latency: 100 * time.Microsecond, ReplicationFactor: 1}, 1)
		s := newSite(t, cl, cl.Engine(), settings{})
		c := connectRedis(s, "").(*redisClient)
		keys := s.Fill("k", 20, "old")
		down := s.Node("n1")
		data := keys[slices.IndexFunc(keys, func(key string) bool { head := down.Head(key); return head.Exists() })]
		flag := keys[slices.IndexFunc(keys, func(key string) bool { head := down.Head(key); return !head.Exists() })]
		down.SetReach(cluster.Rejected)

		// The pipeline is so long that the coordinator reads it in several parts.
		halted := "SET " + flag + " new -> ERR QUORUM_NOT_REACHED: an earlier command of the pipeline has failed"
		c.expect(append([]string{"SET " + data + " new -> ERR"}, slices.Repeat([]string{halted}, 2000)...)...)
		c.expect("GET "+flag+" -> old", "SET "+flag+" new -> OK")
	})
}

func TestEachPipelinedCommandCountsInTheRate(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(10))})
		c.pipeline(slices.Repeat([][]string{{"INCR", "n"}}, 500)...)
		if n, _ := strconv.Atoi(s.Get("n")); n < 10 || n > 10+coord.SharedRoundKeys {
			t.Errorf("%d increments at once have passed a limit of 10 per second", n)
		}
	})
}

func TestOnlySomeCommandsRunInParts(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		many := strings.Join(numbered("k", coord.MaxTransactionKeys+2), " ")
		c.expect("MSET k1 v k2 v -> OK", "MGET "+many+" -> [v v <nil>", "EXISTS "+many+" -> 2", "DEL "+many+" -> 2")
		c.expect("MSET "+many+" "+strings.ReplaceAll(many+" ", "k", "l")+strings.ReplaceAll(many, "k", "m")+
			" -> ERR invalid request: the transaction is too large", "DBSIZE -> 0")
	})
}

func TestLevelOneNeedsNoMajority(t *testing.T) {
	withRedis(t, settings{Options: entry.Options{DefaultLevel: coord.One}}, func(s *site, c *redisClient) {
		s.Node("n1").SetReach(cluster.Rejected)
		s.Node("n2").SetReach(cluster.Rejected)
		before := s.transactions()
		c.expect("SET a 1 -> OK", "SET b 2 -> OK", "MGET a b -> [1 2]")
		if n := s.transactions() - before; n != 0 {
			t.Errorf("%d transactions, want none", n)
		}
	})
}

func TestOnlyReadsFollowAListingInABlock(t *testing.T) {
	withRedis(t, settings{}, func(_ *site, c *redisClient) {
		c.expect("SET k v -> OK")
		for _, listing := range []string{"KEYS *", "SCAN 0", "DBSIZE", "RANDOMKEY"} {
			c.expect("MULTI -> OK", listing+" -> QUEUED", "DEL k -> ERR invalid request: KEYS", "EXEC -> EXECABORT")
		}
		c.expect("MULTI -> OK", "DBSIZE -> QUEUED", "GET k -> QUEUED", "MGET k k -> QUEUED", "EXEC -> [1 v [v v]]")
		c.expect("MULTI -> OK", "DBSIZE -> QUEUED", "GETDEL k -> ERR invalid request: KEYS", "EXEC -> EXECABORT")
		c.expect("MULTI -> OK", "FLUSHDB -> QUEUED", "GET k -> ERR invalid request: FLUSHDB", "EXEC -> EXECABORT")
		c.expect("MULTI -> OK", "SET l v -> QUEUED", "DBSIZE -> QUEUED", "PING -> QUEUED", "EXEC -> [OK 2 PONG]")
	})
}

func TestPipelineSeesWhatAScriptHasStored(t *testing.T) {
	withRedis(t, settings{}, func(_ *site, c *redisClient) {
		c.expect("HSET h f old -> 1")
		c.expect("HGET h f -> old", "EVAL return(redis.call('hset','h','f','new')) 0 -> 0", "HGET h f -> new",
			"HSET h g 1 -> 1", "EVAL return(redis.call('hlen','h')) 0 -> 2")
	})
}

package parity

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/rpc/entry"
)

// block runs commands between MULTI and EXEC, and returns the reply to EXEC as text.
func (c *redisClient) block(commands ...[]string) string {
	replies := c.pipeline(slices.Concat([][]string{{"MULTI"}}, commands, [][]string{{"EXEC"}})...)
	return fmt.Sprint(replies[len(replies)-1])
}

func TestCommandsThatMoveData(t *testing.T) {
	withRedis(t, settings{}, func(_ *site, c *redisClient) {
		c.expect("MSETNX a 1 b 2 -> 1", "MSETNX c 3 b 4 -> 0", "MGET a b c -> [1 2 <nil>]", "MSETEX 2 a 5 c 6 XX -> 0",
			"MSETEX 2 a 5 b 6 XX EX 100 -> 1")
		c.expect("RENAME a c -> OK", "MGET a c -> [<nil> 5]", "TTL c -> 100", "RENAMENX c b -> 0",
			"RENAME a c -> ERR no such key")
		c.expect("HSET h f v -> 1", "COPY h b -> 0", "COPY h b REPLACE -> 1", "EXPIRE b 50 -> 1", "RENAME b d -> OK",
			"PERSIST d -> 1", "HGET d f -> v", "GET d -> WRONGTYPE")
		c.expect("MOVE d 3 -> 1", "COPY c e DB 3 -> 1", "EXISTS d e -> 0", "SELECT 3 -> OK", "TYPE d -> hash",
			"GET e -> 5", "DELIFEQ e 6 -> 0", "DELIFEQ e 5 -> 1", "DELIFEQ d v -> WRONGTYPE")
	})
}

func TestAtomicCommandsFailAsAWhole(t *testing.T) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		cl := newCluster(t, cluster.Config{Latency: 100 * time.Microsecond, ReplicationFactor: 1}, 1)
		s := newSite(t, cl, cl.Engine(), settings{})
		c := connectRedis(s, "").(*redisClient)
		keys := s.Fill("k", 20, "old")
		down := s.Node("n1")
		lost := keys[slices.IndexFunc(keys, func(key string) bool { head := down.Head(key); return head.Exists() })]
		kept := keys[slices.IndexFunc(keys, func(key string) bool { head := down.Head(key); return !head.Exists() })]
		down.SetReach(cluster.Rejected)
		for _, reply := range []any{
			c.do("RENAME", kept, lost), c.do("MSETEX", "2", kept, "new", lost, "new"),
			c.block([]string{"DEL", kept}, []string{"DEL", lost}),
		} {
			if !strings.HasSuffix(fmt.Sprint(reply), "(not_applied)") {
				t.Errorf("got %v", reply)
			}
		}
		s.Heal()
		s.Converge()
		c.expect("MGET " + kept + " " + lost + " -> [old old]")
	})
}

func TestWatchOfSeveralKeys(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		other := connectRedis(s, "").(*redisClient)
		c.expect("WATCH a b -> OK")
		other.expect("SELECT 1 -> OK", "SET b 1 -> OK")
		c.expect("MULTI -> OK", "SET c 1 -> QUEUED", "SET d 1 -> QUEUED", "EXEC -> [OK OK]", "WATCH a b -> OK")
		other.expect("SELECT 0 -> OK", "SET b 1 -> OK")
		c.expect("MULTI -> OK", "DEL c -> QUEUED", "SELECT 1 -> QUEUED", "EXEC -> <nil>", "GET c -> 1")
	})
}

func TestSelectInABlock(t *testing.T) {
	withRedis(t, settings{}, func(_ *site, c *redisClient) {
		c.expect("MULTI -> OK", "SET k 0 -> QUEUED", "SELECT 1 -> QUEUED", "SET k 1 -> QUEUED",
			"EXEC -> [OK OK OK]", "GET k -> 1")
		c.expect("MULTI -> OK", "SELECT 0 -> QUEUED", "DISCARD -> OK", "GET k -> 1")
		c.expect("MULTI -> OK", "SELECT 0 -> QUEUED", "GET -> ERR", "EXEC -> EXECABORT", "GET k -> 1")
		c.expect("MULTI -> OK", "SELECT 0 -> QUEUED", "EXEC -> [OK]", "GET k -> 0")
	})
}

func TestBlockBeyondALimitChangesNothing(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		var many [][]string
		for i := range coord.MaxTransactionKeys + 1 {
			many = append(many, []string{"SET", fmt.Sprint("k", i), "v"})
		}
		large := append([][]string{{"SETRANGE", "k", "1048576", "v"}}, slices.Repeat([][]string{{"GET", "k"}}, 64)...)
		for limit, commands := range map[string][][]string{
			"at most 2500": many, "at most 67108864 bytes of replies": large,
		} {
			reply := c.block(commands...)
			if !strings.Contains(reply, limit) ||
				!strings.HasSuffix(reply, "use a pipeline without MULTI (not_applied)") {
				s.t.Errorf("want %s: got %.300s", limit, reply)
			}
			c.expect("DBSIZE -> 0")
		}
	})
}

// A conditional operation runs on a goroutine that other tenants need.
func TestMuchWorkOnOneKeyIsATransaction(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		c.expect("SADD s "+strings.Repeat("v", 100<<10)+" -> 1", "SET n 0 -> OK")
		scan := []string{"SSCAN", "s", "0", "MATCH", "x"}
		count := []string{"SCARD", "s"}
		add := func(member string) [][]string { return [][]string{{"SADD", "s", member}} }
		for _, example := range []struct {
			commands     [][]string
			want         string
			transactions uint64
		}{
			{append(add("a"), count, count), "[1 2 2]", 0},
			{append(add("b"), slices.Repeat([][]string{scan}, 50)...), "[1 [0 []] ", 1},
			{
				append(slices.Repeat([][]string{scan}, 50), eval("return redis.call('sadd', KEYS[1], 'c')", "s")),
				" [0 []] 1]", 1,
			},
			{slices.Repeat([][]string{{"INCR", "n"}}, 4000), " 3999 4000]", 1},
		} {
			before := s.transactions()
			got := c.block(example.commands...)
			n := s.transactions() - before
			if !strings.Contains(got, example.want) || n != example.transactions {
				s.t.Errorf("%.80q: got %.100s with %d transactions", example.commands[0], got, n)
			}
		}
		before := s.transactions()
		c.expect("SUNIONSTORE s s s -> 4")
		if s.transactions() != before+1 {
			s.t.Error("a command that repeats its key is no transaction")
		}
	})
}

func TestLargeRepliesNeedMemory(t *testing.T) {
	withRedis(t, settings{Options: entry.Options{MaxHeldBytes: 1 << 20}}, func(s *site, c *redisClient) {
		for _, part := range []string{"a", "b", "c", "d", "e", "f", "g", "h"} {
			c.do(append([]string{"HSET", "h"}, numbered(part, 600)...)...)
		}
		c.expect("HGETALL h -> [a1 a2 ")
		got := c.block([]string{"HSET", "h", "new", "v"}, []string{"HGETALL", "h"}, []string{"HGETALL", "h"})
		if !strings.HasPrefix(got, "ERR OVERLOADED") {
			s.t.Errorf("got %.100s", got)
		}
		c.expect("HEXISTS h new -> 0")
		others := s.gate.Limiter().Account(cluster.Tenant)
		others.Hold(100 << 10)
		c.expect("HGETALL h -> ERR OVERLOADED", "HLEN h -> 2400")
		others.Hold(-100 << 10)
	})
}

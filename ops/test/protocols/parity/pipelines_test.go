package parity

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/wiring"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

// withRedis runs a test with a connection to a new cluster.
func withRedis(t *testing.T, set settings, test func(*site, *redisClient)) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, cluster.Config{
			Latency: 100 * time.Microsecond, ClusterStore: set.RecordsCount, Stamps: set.stamps,
		}, 1)
		s := newSite(t, c, c.Engine(), set)
		test(s, connectRedis(s, "").(*redisClient))
	})
}

// expect sends commands as one pipeline. Each is followed by " -> " and the beginning of its reply.
func (c *redisClient) expect(lines ...string) {
	c.site.t.Helper()
	var commands [][]string
	for _, line := range lines {
		command, _, _ := strings.Cut(line, " -> ")
		commands = append(commands, strings.Fields(command))
	}
	for i, reply := range c.pipeline(commands...) {
		if _, want, _ := strings.Cut(lines[i], " -> "); !strings.HasPrefix(fmt.Sprint(reply), want) {
			c.site.t.Errorf("%.80s: got %.200v", lines[i], reply)
		}
	}
}

func TestPipelineBeyondTheSocketBuffers(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		var commands [][]string
		for i := range 40 {
			commands = append(commands, []string{"SET", "k", strings.Repeat(strconv.Itoa(i), socketBytes)},
				[]string{"GET", "k"})
		}
		for i, reply := range c.pipeline(commands...) {
			if i%2 == 1 && reply != commands[i-1][2] {
				s.t.Fatalf("command %d: %.40v", i, reply)
			}
		}
	})
}

func TestRepliesOfAPipelineNeedNotFitIntoMemory(t *testing.T) {
	withRedis(t, settings{Options: entry.Options{MaxHeldBytes: 64 << 20}}, func(s *site, c *redisClient) {
		value := strings.Repeat("v", 100<<10)
		var commands [][]string
		for _, key := range s.Fill("k", 100, value) {
			commands = append(commands, []string{"GET", key})
		}
		for i, reply := range c.pipeline(slices.Repeat(commands, 4)...) {
			if reply != value {
				s.t.Fatalf("command %d: %.200v", i, reply)
			}
		}
	})
}

func TestOneCommandAlwaysFitsIntoMemory(t *testing.T) {
	withRedis(t, settings{Options: entry.Options{MaxHeldBytes: 1 << 20}}, func(_ *site, c *redisClient) {
		c.expect("SET k " + strings.Repeat("v", 2<<20) + " -> OK")
	})
}

func TestCommandsForOneKeyKeepTheirOrder(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		s.limit(coord.LimitsChange{Concurrency: new(int64(3))})
		c.expect("MSET a 1 b 1 c 1 d 1 a 2 e 1 -> OK", "INCR e -> 2", "DEL e e a -> 2", "MGET a b e -> [<nil> 1 <nil>]")
	})
}

func TestCommandThatTheRateNeverPermits(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		// The limit applies to the first request, although the change has removed the tenant from the cache.
		_, err := s.Engine().Tenants.SetTenantLimits(s.Context(), cluster.Tenant,
			coord.LimitsChange{OperationsPerSecond: new(int64(2))})
		must.Succeed(s.t, err)
		time.Sleep(time.Second)
		c.expect("MGET"+strings.Repeat(" k", 21)+" -> ERR RATE_LIMIT_EXCEEDED: rate limit exceeded: "+
			"the request has 21 operations, want at most 20", "GET k -> <nil>")
	})
}

func TestFailedWatchAbortsExec(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(10))})
		for _, watch := range []string{"WATCH k -> ERR RATE_LIMIT_EXCEEDED", "WATCH -> ERR wrong number"} {
			s.exhaust()
			c.expect(watch)
			time.Sleep(time.Second)
			c.expect("MULTI -> OK", "SET k v -> QUEUED", "EXEC -> EXECABORT", "GET k -> <nil>")
		}
		c.expect("WATCH -> ERR", "UNWATCH -> OK", "MULTI -> OK", "SET k v -> QUEUED", "EXEC -> [OK]")
	})
}

func TestTransactionIsBounded(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		large := "SET k " + strings.Repeat("v", 3<<20) + " NX"
		c.expect("MULTI -> OK", large+" -> QUEUED", large+" -> QUEUED")
		if held := s.gate.Limiter().Bytes(); held < 6<<20 {
			s.t.Errorf("%d bytes count as held", held)
		}
		c.expect(large+" -> ERR invalid request: the transaction is too large", "EXEC -> EXECABORT", "EXISTS k -> 0")
		watch := []string{"WATCH"}
		for i := range 10_000 {
			watch = append(watch, fmt.Sprintf("%01000d", i))
		}
		c.expect(strings.Join(watch, " ")+" -> ERR invalid request: the transaction", "MULTI -> OK",
			"EXEC -> EXECABORT")
	})
}

func TestKeysAreRejectedAfterAFailedSelectOrAuth(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		c.expect("SELECT 16 -> ERR", "SET k v -> ERR invalid request: the last SELECT", "SCAN 0 -> ERR", "PING -> PONG",
			"SELECT 0 -> OK", "GET k -> <nil>")
		c.expect("MULTI -> OK", "SELECT 16 -> QUEUED", "SET k v -> ERR", "EXEC -> EXECABORT", "SELECT 0 -> OK")
		c.expect("AUTH absent p -> WRONGPASS",
			"SET k v -> ERR invalid request: the last AUTH", "AUTH "+cluster.Tenant+" p -> OK", "GET k -> <nil>")
		c.expect("HELLO 4 AUTH other p -> NOPROTO",
			"SET k v -> ERR invalid request: the last AUTH", "AUTH "+cluster.Tenant+" p -> OK")
		c.expect("MULTI -> OK", "SET k v -> QUEUED", "AUTH "+cluster.Tenant+" p -> ERR Command not allowed",
			"EXEC -> EXECABORT", "GET k -> <nil>")
		c.expect("SELECT 16 -> ERR", "MULTI -> OK", "SELECT 0 -> QUEUED", "DISCARD -> OK", "SET k v -> ERR")
	})
}

func TestCursorsFitIntoAFloat(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		want := s.Fill("k", 60, "v")
		found := []string{}
		for cursor := "0"; len(found) == 0 || cursor != "0"; {
			page := c.do("SCAN", cursor, "COUNT", "3").([]any)
			rounded, err := strconv.ParseFloat(page[0].(string), 64)
			must.Succeed(s.t, err)
			cursor = strconv.FormatFloat(rounded, 'f', 0, 64)
			for _, key := range page[1].([]any) {
				found = append(found, key.(string))
			}
		}
		slices.Sort(want)
		if !slices.Equal(slices.Sorted(slices.Values(found)), want) {
			s.t.Errorf("found %d keys, want %d: %v", len(found), len(want), found)
		}
	})
}

func TestUnknownCommandsAreCounted(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		c.expect("XADD a b -> ERR unknown command", "xadd a b -> ERR unknown command")
		got := s.gate.Rejections().UnknownCommands()
		if !slices.Equal(got, []rejections.Command{{Name: "xadd", N: 2}}) {
			s.t.Errorf("counted %v", got)
		}
	})
}

// TestRepeatableErrors shows that LOADING and TRYAGAIN cover the rest of a pipeline.
func TestRepeatableErrors(t *testing.T) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		cl := newCluster(t, cluster.Config{Latency: time.Millisecond}, 1)
		s := newSite(t, cl, nil, settings{})
		c := connectRedis(s, "").(*redisClient)
		c.expect("PING -> LOADING")
		if info := fmt.Sprint(c.do("INFO")); !strings.Contains(info, "loading:1") {
			t.Errorf("INFO: %s", info)
		}
		fmt.Fprint(c.conn, "INCR a\r\nINC")
		first := c.reply()
		s.gate.Open(wiring.Gate(cl.Engine()))
		fmt.Fprint(c.conn, "R b\r\n")
		second := c.reply()
		if !strings.HasPrefix(fmt.Sprint(first), "LOADING") || !strings.HasPrefix(fmt.Sprint(second), "LOADING") {
			t.Errorf("a pipeline that arrives during the start: %v, %v", first, second)
		}
		c.expect("PING -> PONG", "INCR b -> 1")

		// A shutdown lets a command finish that was accepted.
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(2))})
		fmt.Fprint(c.conn, "MSET a 1 b 1 c 1 d 1 e 1\r\n")
		synctest.Wait()
		must.Succeed(t, s.gate.Traffic.Drain(context.Background()))
		if reply := c.reply(); reply != "OK" {
			t.Errorf("MSET during a shutdown: %v", reply)
		}
	})
}

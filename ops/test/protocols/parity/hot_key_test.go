package parity

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/cluster"
)

// Each request changes the key "hot" and a key of the client's own.
func TestRedisTransactionsOnAHotKeyShareCommits(t *testing.T) {
	t.Parallel()
	script := func(source string) func(*redisClient, string) any {
		return func(c *redisClient, own string) any { return c.do("EVAL", source, "2", "hot", own) }
	}
	for name, add := range map[string]func(c *redisClient, own string) any{
		"block": func(c *redisClient, own string) any {
			return c.block([]string{"INCR", "hot"}, []string{"INCR", own})
		},
		"watched block": func(c *redisClient, own string) any {
			c.do("WATCH", own)
			return c.block([]string{"INCR", "hot"}, []string{"INCR", own})
		},
		"script": script(`redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])`),
		"script that reads first": script(`local a, b = redis.call('GET', KEYS[1]) + 1, redis.call('GET', KEYS[2]) + 1
			redis.call('SET', KEYS[1], a) return redis.call('SET', KEYS[2], b)`),
		"script with a key outside KEYS": script(
			`redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2] .. '/n')`),
	} {
		t.Run(name, func(t *testing.T) {
			cluster.InVirtualTime(t, func(t *testing.T) {
				const clients, each = 100, 3
				cl := newCluster(t, cluster.Config{Latency: time.Millisecond}, 1)
				s := newSite(t, cl, cl.Engine(), settings{})
				first := connectRedis(s, "").(*redisClient)
				first.expect("SET hot 0 -> OK")
				var all sync.WaitGroup
				for i := range clients {
					c := connectRedis(s, "").(*redisClient)
					own := fmt.Sprint("own", i)
					all.Go(func() {
						c.do("SET", own, "0")
						for range each {
							if reply := fmt.Sprint(add(c, own)); strings.Contains(reply, "not_applied") {
								t.Error(reply)
								return
							}
						}
					})
				}
				all.Wait()
				first.expect(fmt.Sprint("GET hot -> ", clients*each))
				stats := cl.Engine().Locks.Stats()
				if most := uint64(clients * each / 10); stats.Commits > most {
					t.Errorf("%+v, want at most %d commits", stats, most)
				}
			})
		})
	}
}

//go:build ci || soak

package parity

import (
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestScriptBeyondABoundChangesNothing(t *testing.T) {
	const write = "redis.call('set', 'a', 1) "
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		for want, command := range map[string][]string{
			"20000000 steps (not_applied)": eval(write +
				"local s = ('a'):rep(1e6) pcall(function() while true do local _ = s < s end end)"),
			"134217728 bytes of memory (not_applied)": eval(write + "pcall(string.rep, 'a', 2e8)"),
			"5000 nested calls (not_applied)": eval(write +
				"local function f(n) if n > 0 then f(n - 1) end end f(6000)"),
			"200 levels in its reply (not_applied)": eval(write +
				"local t = {} for i = 1, 300 do t = {t} end return t"),
			"32 keys that it has not declared (not_applied)": eval(write +
				"for i = 1, 33 do redis.call('set', i, i) end"),
			"want at most 1024 (not_applied)": eval(write +
				"return redis.pcall('get', ('k'):rep(1025))"),
			"2500 keys (not_applied)": eval(write+"redis.call('del', unpack(KEYS))",
				numbered("k", 2500)...),
			"steps in all its runs (not_applied)": eval(write +
				"local s = ('a'):rep(1e6) for i = 1, 1200 do local _ = s < s end for i = 1, " +
				"30 do redis.call('get', i) end"),
		} {
			c.expectReply(command, want)
			c.expect("DBSIZE -> 0")
		}
		reply := c.block([]string{"SET", "a", "before"}, eval(write+"string.rep('a', 2e8)"), []string{"GET", "a"})
		if !strings.HasPrefix(reply, "ERR the script exceeds its bound") {
			s.t.Errorf("in a block: got %s", reply)
		}
		c.expect("DBSIZE -> 0")
		c.expectReply(eval(write+"redis.call('set', 'b', 2) error('late')"), "late")
		c.expect("MGET a b -> [1 2]")
	})
}

func TestScriptFindsManyKeysInFewRounds(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		const keys = 300
		roundTrip := func(command []string, want string) time.Duration {
			began := time.Now()
			c.expectReply(command, want)
			return time.Since(began) // which is virtual
		}
		read := roundTrip([]string{"EXISTS", "k"}, "0")
		for _, source := range []string{
			"for _, key in ipairs(KEYS) do redis.call('set', key, 1) end return #KEYS",
			"local sum = 0 for _, key in ipairs(KEYS) do sum = sum + redis.call('get', key) end return sum",
			"local n = 0 for _, key in ipairs(KEYS) do if redis.call('get', key) then n = n + redis.call('del', " +
				"key) end end return n",
		} {
			if rounds := roundTrip(eval(source, numbered("k", keys)...), strconv.Itoa(keys)) / read; rounds > keys/3 {
				s.t.Errorf("%s: %d round trips", source, rounds)
			}
		}
	})
}

package parity

import (
	"fmt"
	"strings"
	"testing"
)

// deleteByPattern is how applications clear a part of their cache. ARGV[2], if given, is a key to read first.
const deleteByPattern = `
	if ARGV[2] then redis.call('GET', ARGV[2]) end
	local deleted, cursor = 0, '0'
	repeat
		local page = redis.call('SCAN', cursor, 'MATCH', ARGV[1])
		for _, key in ipairs(page[2]) do deleted = deleted + redis.call('DEL', key) end
		cursor = page[1]
	until cursor == '0'
	return deleted`

func TestScriptsListKeys(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		expect := func(want string, commands ...[]string) {
			s.t.Helper()
			if got := fmt.Sprint(c.pipeline(commands...)); !strings.Contains(got, want) {
				s.t.Errorf("%.100q: got %.300s, want %s", commands, got, want)
			}
		}
		eval := func(script string, args ...string) []string { return append([]string{"EVAL", script, "0"}, args...) }
		set := func(key string) []string { return []string{"SET", key, "v"} }

		s.Fill("page", 300, "v") // more than one page
		expect("[OK 300 1]", set("other"), eval(deleteByPattern, "page*"), []string{"DBSIZE"})
		// The listing follows the earlier commands of a pipeline, also if the script reaches it late.
		expect("[OK OK OK 2 OK 2]", set("a1"), set("a1"), set("a2"), eval(deleteByPattern, "a*", "other"), set("a3"),
			[]string{"DBSIZE"})
		expect("[[other]]", eval("redis.call('DEL', 'a3') return redis.call('KEYS', '*')"))
		expect("[[]]", eval("redis.call('SELECT', 1) return redis.call('KEYS', '*')"))
		expect("[1]", eval("return redis.call('APPEND', redis.call('KEYS', '*')[1], '')"))

		// None of these has an effect.
		expect("cannot create keys",
			eval("redis.call('DEL', 'other') redis.call('SET', 'slot' .. #redis.call('KEYS', 'slot*'), 1)"))
		expect("bound of 32 calls of KEYS and SCAN",
			eval("redis.call('DEL', 'other') for i = 1, 33 do redis.call('KEYS', i) end"))
		expect("not allowed from script within MULTI", []string{"MULTI"}, eval(deleteByPattern, "*"), []string{"EXEC"})
		c.expect("KEYS * -> [other]")
	})
}

package parity

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/redis"
)

// catchers are the ways in which a script can try to ignore the error of the command in ARGV.
func catchers() []string {
	const call = "function() redis.call(unpack(ARGV)) end"
	return []string{
		"redis.pcall(unpack(ARGV))", "pcall(" + call + ")", "xpcall(" + call + ", tostring)",
		"coroutine.resume(coroutine.create(" + call + "))",
	}
}

func TestRefusalAbortsEverythingAndIsCounted(t *testing.T) {
	const member, size, work, unsupported = "MEMBER_LIMIT", "SIZE_LIMIT", "WORK_LIMIT", "UNSUPPORTED"
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		_, c := s.connectWith(redis.Options{MaxMembers: 2})
		c.expect("SADD full a b -> 2", "SADD other c -> 1", "SET long "+strings.Repeat("v", 20_000)+" -> OK")
		for _, refused := range []struct {
			command, text string
			reason        rejections.Reason
			onlyScripts   bool
			noScripts     bool
		}{
			{command: "SADD full c", text: "redis.max_members", reason: member},
			{command: "SUNIONSTORE union full other", text: "redis.max_members", reason: member},
			{command: "SETRANGE long 20000000 v", text: "maximum allowed size", reason: size},
			{command: "GET " + strings.Repeat("k", coord.MaxKeyBytes+1), text: "key is 1025 bytes", reason: size},
			{command: "SRANDMEMBER full -200000", text: "want at least", reason: size},
			{command: "SET long v IFDEQ 0123456789abcdef", text: "IFDEQ", reason: unsupported},
			{command: "DELEX long IFDNE 0123456789abcdef", text: "IFDNE", reason: unsupported},
			{command: "XADD events * a 1", text: "XADD", reason: rejections.UnknownCommand},
			{command: "JSON.GET doc", text: "JSON.GET", reason: rejections.UnknownCommand},
			{command: "DBSIZE", text: "dbsize", reason: unsupported, onlyScripts: true},
			{command: "CONFIG SET save 1", text: "Only CONFIG GET", reason: unsupported, noScripts: true},
			{command: "LCS long long", text: "too long for LCS", reason: work, noScripts: true},
			{command: "EVAL string.rep('a',2e8) 0", text: "bytes of memory", reason: work, noScripts: true},
		} {
			args := strings.Fields(refused.command)
			var attempts [][][]string
			if !refused.onlyScripts {
				attempts = append(attempts, [][]string{args}, [][]string{
					{"MULTI"}, {"INCR", "debit"}, args, {"INCR", "debit"}, {"EXEC"},
				})
			}
			for _, catcher := range catchers() {
				script := append(eval("redis.call('incr', 'debit') "+catcher+" return 1"), args...)
				if !refused.noScripts {
					attempts = append(attempts, [][]string{script}, [][]string{
						{"MULTI"}, {"INCR", "debit"}, script, {"EXEC"},
					})
				}
			}
			for _, commands := range attempts {
				before := s.gate.Rejections().Of(rejections.Redis, refused.reason)
				replies := c.pipeline(commands...)
				last := fmt.Sprint(replies[len(replies)-1])
				counted := s.gate.Rejections().Of(rejections.Redis, refused.reason) - before
				if !strings.HasPrefix(last, "E") || !strings.Contains(fmt.Sprint(replies), refused.text) ||
					counted != 1 {
					s.t.Errorf("%.200q: got %.300s, counted %d times as %s",
						commands, fmt.Sprint(replies), counted, refused.reason)
				}
				c.expect("EXISTS debit union -> 0", "SCARD full -> 2")
			}
		}
	})
}

func TestErrorsOfRedisAbortNothing(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		c.expect("SADD set a -> 1")
		for _, catcher := range catchers() {
			for _, command := range []string{"INCR set", "NOSUCHCOMMAND", "SET k v NOSUCHOPTION", "MULTI"} {
				c.expectReply(append(eval(catcher+" return 'caught'"), strings.Fields(command)...), "caught")
			}
		}
		c.expect("MULTI -> OK", "INCR debit -> QUEUED", "INCR set -> QUEUED", "EXEC -> [1 WRONGTYPE", "GET debit -> 1")
		if counts := s.gate.Rejections().Counts(); len(counts) > 0 {
			s.t.Errorf("counted %v", counts)
		}
	})
}

// Each loop would exceed the bounds of a script many times over if every command paid for the whole collection.
func TestLoopsOverACollectionFitIntoAScript(t *testing.T) {
	tier.Long(t)
	const members = 4000
	withRedis(t, settings{}, func(_ *site, c *redisClient) {
		for _, body := range []string{
			"r('hset', 'h', m, m) * r('expire', 'h', 100)", "r('hexists', 'h', m)", "r('hdel', 'h', m)",
			"r('sadd', 's', m)", "r('smove', 's', 't', m)", "r('spop', 't') and 1",
			"r('zadd', 'z', i * 7919 % 1000, m)", "r('zadd', 'z', 'ch', -i, m)",
			"#r('zrevrangebyscore', 'z', -i, '-inf', 'limit', 0, 1)",
			"r('zrem', 'z', r('zrange', 'z', 0, 0)[1])",
			"r('rpush', 'l', m) and 1", "r('rpoplpush', 'l', 'k') and 1", "r('lpop', 'k') and 1",
			"r('rpush', 'q', m, m, m, m) and 1", "r('lrem', 'q', 4, m) / 4",
		} {
			c.expectReply(eval(fmt.Sprintf("local r, n = redis.call, 0 for i = 1, %d do local m = KEYS[1] .. "+
				"i n = n + (%s) end return n", members, body), strings.Repeat("m", 40)), strconv.Itoa(members))
		}
		c.expect("DBSIZE -> 0")
	})
}

func TestCommandsOfABlockShareACollection(t *testing.T) {
	withRedis(t, settings{}, func(_ *site, c *redisClient) {
		c.expect("HSET h f " + strings.Repeat("v", 1<<20) + " -> 1")
		c.expect(slices.Concat([]string{"MULTI -> OK"}, slices.Repeat([]string{"HINCRBY h n 1 -> QUEUED"}, 1100),
			[]string{"EXEC -> [1 2 3 ", "HGET h n -> 1100"})...)

		var block [][]string
		for line := range strings.SplitSeq("MULTI,RPUSH l a b,EXPIRE l 100,COPY l copy,LMOVE l h LEFT LEFT,RPUSH l "+
			"c,RENAME l moved,RPUSH l d,EXEC", ",") {
			block = append(block, strings.Fields(line))
		}
		c.pipeline(block...)
		c.expect("LRANGE copy 0 -1 -> [a b]", "LRANGE moved 0 -1 -> [a b c]", "TTL moved -> 100",
			"LRANGE l 0 -1 -> [d]", "TTL l -> -1")
	})
}

func TestLargestCollectionIsUsableAndReported(t *testing.T) {
	tier.Long(t)
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		add := []string{"ZADD", "z"}
		all := strconv.Itoa(collection.MaxMembers)
		for i, name := range numbered("m", collection.MaxMembers) {
			add = append(add, strconv.Itoa(i%100), name)
		}
		expectLarge := func(want ...string) {
			s.t.Helper()
			var got []string
			for _, l := range s.gate.Collections().Large() {
				got = append(got, fmt.Sprint(l.Key, " ", l.Members))
			}
			if !slices.Equal(got, want) {
				s.t.Errorf("the large collections are %q, want %q", got, want)
			}
		}
		c.expectReply(add, all)
		expectLarge("z " + all)
		c.expect("ZADD z 1 more -> ERR the zset would have 65537 members", "RENAME z moved -> OK")
		expectLarge("moved " + all)
		c.expectReply(eval("return #redis.call('zrange', KEYS[1], 0, -1, 'withscores') / 2", "moved"), all)
		c.expect("DEL moved -> 1")
		expectLarge()
	})
}
